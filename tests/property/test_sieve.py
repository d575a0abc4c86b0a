"""S6: a script that compiles also runs, on any message, and arbitrary octets never crash the compiler."""

from collections.abc import Callable

from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from sora.sieve import compile
from sora.sieve.actions import (
    Answer,
    DiscardAction,
    FactsUnanswered,
    FileAction,
    Question,
    RedirectAction,
    RejectAction,
)
from sora.sieve.check import ScriptChecker, ScriptReport
from sora.sieve.compile import compile_script
from sora.sieve.grammar import ArgumentKind, CommandSignature, TaggedOption, TestSignature
from sora.sieve.parse import ScriptInvalid
from sora.sieve.run import ScriptProgram, ScriptResult, execute_scripts
from tests.property.examples import check_property
from tests.unit.sieve.scripts import MESSAGE, MIXED, make_run_context

_REQUIRE = f"require [{', '.join(f'{chr(34)}{name}{chr(34)}' for name in sorted(compile.EXTENSIONS))}];\n"
_TEXTS = st.sampled_from(
    [
        "",
        "subject",
        "from",
        "to",
        "a@example.org",
        "Lists/sora",
        "year",
        "+0100",
        "ge",
        "i;octet",
        "i;ascii-numeric",
        "text/plain",
        "*a?*",
        "(a*)*$",
        "mailto:a@example.org",
        "${1}",
        "${a}",
        "b",
        "\\\\Seen",
        "12",
        "ä",
    ]
)
_STRING = _TEXTS.map(lambda text: f'"{text}"')
_STRINGS = st.one_of(_STRING, st.lists(_STRING, min_size=1, max_size=3).map(lambda found: f"[{', '.join(found)}]"))
_NUMBER = st.sampled_from(["0", "1", "7", "2K"])
_VALUES = {ArgumentKind.STRING: _STRING, ArgumentKind.STRINGS: _STRINGS, ArgumentKind.NUMBER: _NUMBER}

_WORDS = ["if", "true", "{", "}", "(", ")", "[", "]", ",", ";", '"a"', ":is", "text:\n", ".", "1K", "/*", "*/"]
_WORDS += ["#", "\\", "$", "${", "keep", "header", "\n"]


def _option(option: TaggedOption) -> st.SearchStrategy[str]:
    name = st.just(f":{option.name}")
    return name if option.value_kind is None else st.tuples(name, _VALUES[option.value_kind]).map(" ".join)


def _called(signature: CommandSignature | TestSignature) -> st.SearchStrategy[str]:
    options = (
        st.lists(st.sampled_from(signature.options), max_size=2, unique=True) if signature.options else st.just([])
    )
    chosen = options.flatmap(lambda found: st.tuples(*map(_option, found)))
    values = st.tuples(*[_VALUES[kind] for kind in signature.argument_kinds])
    return st.tuples(chosen, values).map(lambda parts: " ".join([signature.name, *parts[0], *parts[1]]))


_TEST = st.recursive(
    st.sampled_from(sorted(compile.TESTS)).flatmap(lambda name: _called(compile.TESTS[name])),
    lambda inner: st.one_of(
        inner.map(lambda test: f"not {test}"),
        st.lists(inner, min_size=1, max_size=3).map(lambda tests: f"anyof({', '.join(tests)})"),
        st.lists(inner, min_size=1, max_size=3).map(lambda tests: f"allof({', '.join(tests)})"),
    ),
    max_leaves=4,
)
_PLAIN = (
    st.sampled_from(sorted(compile.COMMANDS)).flatmap(lambda name: _called(compile.COMMANDS[name])).map("{};".format)
)
_COMMAND = st.recursive(
    _PLAIN,
    lambda inner: st.one_of(
        st.tuples(_TEST, st.lists(inner, max_size=3)).map(lambda one: f"if {one[0]} {{ {' '.join(one[1])} }}"),
        st.lists(inner, max_size=3).map(lambda found: f"foreverypart {{ {' '.join(found)} break; }}"),
    ),
    max_leaves=6,
)
_RULE = st.one_of(
    st.tuples(_TEST, _PLAIN).map(lambda rule: f"if {rule[0]} {{\n{rule[1]}\n}}\n"),
    st.sampled_from(
        [
            "if true {\nstop;\n}\n",
            "elsif true {\nkeep;\n}\n",
            "else {\n}\n",
            "if true {\n",
            "}\n",
            "/*\n",
            "*/\n",
            "# rule\n",
            "keep;\n",
            'redirect "\n',
            '";\n',
            "error text:\n",
            ".\n;\n",
            'require "fileinto";\n',
            'if header "a:" "b" {\n}\n',
            'vacation :from "a@example.org" "b";\n',
            'if ihave "variables" {\n}\n',
            'set "a" "b";\n',
            'if true {\nglobal "a";\n}\n',
        ]
    ),
)
"""A rule as filter editors write it, or lines that change what the lines around them mean."""
_REQUIRED = st.lists(st.sampled_from(["fileinto", "vacation", "variables", "include", "ihave", "regex"]), unique=True)


def run(script: bytes, message: bytes) -> ScriptResult:
    """Run a script, with an answer for each fact that it requests."""
    program = compile_script(script)
    known: dict[Question, Answer] = {}
    while True:
        try:
            return execute_scripts([program], message, make_run_context(facts=known))
        except FactsUnanswered as error:
            known.update({question: "a" if len(known) % 2 else None for question in error.questions})


class SieveTests(SynchronousTestCase):
    @check_property(
        150, st.lists(_COMMAND, min_size=1, max_size=3), st.sampled_from([MESSAGE, MIXED, b"", b"\r\n", b"x"])
    )
    def test_every_valid_sieve_script_decides_what_happens_to_the_message(
        self, commands: list[str], message: bytes
    ) -> None:
        # Each command is compiled alone, so that an invalid one does not hide the others.
        for command in commands:
            try:
                result = run((_REQUIRE + command).encode(), message)
            except ScriptInvalid:
                continue
            self.assertTrue(
                any(
                    isinstance(one, FileAction | DiscardAction | RedirectAction | RejectAction)
                    for one in result.actions
                )
            )

    @check_property(
        300,
        st.one_of(
            st.binary(max_size=60),
            st.lists(
                st.sampled_from(_WORDS),
                max_size=30,
            ).map(lambda words: " ".join(words).encode()),
        ),
    )
    def test_sieve_compiler_reports_every_error_in_random_input_with_line_and_column(self, octets: bytes) -> None:
        try:
            compile_script(octets)
        except ScriptInvalid as error:
            self.assertTrue(error.mistakes)
            self.assertTrue(all(one.line >= 1 and one.column >= 1 and one.message for one in error.mistakes))

    @check_property(100, _REQUIRED, st.lists(_RULE, min_size=1, max_size=5), st.lists(_RULE, max_size=2))
    def test_cached_sieve_syntax_check_gives_the_same_result_as_the_compiler(
        self, required: list[str], rules: list[str], others: list[str]
    ) -> None:
        checker = ScriptChecker()
        head = "".join(f'require "{name}";\n' for name in required)
        # Each rule is remembered with different rules around it.
        for script in (head + "".join([*others, *rules]), head + "".join([*rules, *others, *rules])):
            for octets in (script.encode(), script.encode()):
                self.assertEqual(_describe(checker.check, octets), _describe(compile_script, octets))


def _describe(check: Callable[[bytes], ScriptReport | ScriptProgram], octets: bytes) -> object:
    """Return the warnings and senders of a script, or its mistakes."""
    try:
        found = check(octets)
    except ScriptInvalid as error:
        return error.mistakes
    return found.warnings, found.senders
