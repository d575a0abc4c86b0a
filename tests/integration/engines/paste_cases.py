"""What pasting does to a letter, by the rules at the top of `views/clipboard.js`. A correction adds its case here.

In a letter, `[` and `]` enclose the selection, and `~` is the invisible character behind a pasted format.
"""

from typing import Final, NamedTuple


class PasteCase(NamedTuple):
    """A letter before and after a paste. Without `clipboard`, the selection is cut and pasted back."""

    letter: str
    result: str
    clipboard: str = ""
    typed_after: str = ""
    is_undone: bool = False
    is_double_clicked: bool = False
    """Whether a double click selects the word in the brackets, after which browsers treat its spaces specially."""


def _paste_back(letter: str) -> PasteCase:
    return PasteCase(letter, letter.replace("[", "").replace("]", ""))


_PLACES: Final = {
    "a line": "<div>Hello</div><div>%s</div><div>Bye</div>",
    "a paragraph": "<p>Hello</p><p>%s</p><p>Bye</p>",
    "a list": "<ol><li>First</li><li>%s</li><li>Last</li></ol>",
    "a quotation": '<div>Hi</div><div class="quotation"><blockquote type="cite"><p>%s</p><p>Bob</p></blockquote></div>',
    "a table": "<table><tr><td>Left</td><td>%s</td><td>Right</td></tr></table><div>Bye</div>",
}
_SELECTIONS: Final = {
    "plain words": "Please [order two] chairs",
    "words around a pasted format": "Please [order <b>Chair 7</b>~ today], thanks",
    "first words": "[<i>Please</i> order ]two chairs",
    "last words": 'Please order[ at <a href="https://example.net/">our shop</a>]',
    "all words": "[Order <b>Chair 7</b>~ today]",
}
_PARAGRAPH: Final = '<html><body>\n<p style="margin-bottom: 0">\ntwo chairs</p>\n</body></html>'
_EMPTY_LINE: Final = "<div>Hello</div><div>[]<br></div>"
_LIST: Final = "<ul><li>chair</li><li>desk</li></ul>"
_TABLE: Final = "<table><tr><td>Rent</td><td>5</td></tr></table>"
_CENTRED: Final = '<p style="text-align: center">%s</p>'

PASTE_CASES: Final = {
    # Rule 1
    **{
        f"{words} return to {place}": _paste_back(around % selection)
        for place, around in _PLACES.items()
        for words, selection in _SELECTIONS.items()
    },
    **{
        f"a double-clicked word returns to {place}": _paste_back(around % "Please [order] two chairs")._replace(
            is_double_clicked=True
        )
        for place, around in _PLACES.items()
    },
    "a bold word returns": _paste_back("<div>Pay <b>[today]</b> please</div>"),
    "a part of a link returns": _paste_back('<div>See <a href="https://example.net/">our [new] shop</a> now</div>'),
    "a plain word returns behind a bold one": _paste_back("<div><b>Note:</b>[ pay] today</div>"),
    "words return to a heading": _paste_back("<h2>Our [new] terms</h2><p>Read them</p>"),
    "words return to a centred paragraph": _paste_back(_CENTRED % "Our [<b>new</b>~ sales] terms"),
    "words return to an address": _paste_back("<address>Main [Street <b>7</b>], Leeds</address>"),
    "words return to an inner list": _paste_back("<ol><li>Fruit<ul><li>Two [<b>ripe</b>~ green] pears</ul></ol>"),
    "words return to the user's own quotation": _paste_back("<blockquote>To [<b>be</b> or] not</blockquote>"),
    "all words return to the user's own quotation": _paste_back("<div>Hi</div><blockquote>[To be]</blockquote>"),
    "all words return to the only item": _paste_back("<ol><li>[Two chairs]</li></ol>"),
    "words return around a line break": _paste_back("<ul><li>One [two<br>three] four</li></ul>"),
    "a space returns before a bold word": _paste_back("<div>Pay[ <b>today</b>] please</div>"),
    "spaces return around a pasted format": _paste_back("<p>Pay[ <b>today</b>~ ]please</p>"),
    "a space returns alone": _paste_back("<p>Pay[ ]today</p>"),
    "a bold word returns to a quotation": _paste_back(_PLACES["a quotation"] % "Pay <b>[today]</b> please"),
    "words return to a quoted line": _paste_back('<blockquote type="cite"><div>To [<b>be</b> or] not</div><div>Bob'),
    "words return to an indented paragraph": _paste_back("<blockquote><p>To [<b>be</b> or] not</p></blockquote>"),
    "words return between quoted lines": _paste_back('<blockquote type="cite">Hi<br>To [<b>be</b> or] not<br>Bob'),
    "first words return to a quoted line": _paste_back('<blockquote type="cite">Hi<br>[To <b>be</b>] or not<br>Bob'),
    "a quoted line returns": _paste_back('<div>Hi</div><blockquote type="cite">One<br>[two]<br>three</blockquote>'),
    "words return to an inner quotation": _paste_back('<blockquote type="cite">A<blockquote type="cite">To [be] or'),
    "words return to preformatted text": _paste_back("<pre>Run [make <b>all</b>~ here] first</pre>"),
    "words return to a coloured cell": _paste_back('<table><td style="background-color: #ff0">To [be or] not</table>'),
    "words return to text from right to left": _paste_back('<p dir="rtl">שלום [לכל <b>העולם</b>~ הזה] היום</p>'),
    "plain words return to an item": _paste_back("<ul><li>First<li>[Two chairs]<li>Last</ul>"),
    "plain words return to a cell": _paste_back(_PLACES["a table"] % "[Two chairs]"),
    # Rule 2
    **{
        f"a paragraph joins {place}": PasteCase(around % "I want [], ok", around % "I want two chairs, ok", _PARAGRAPH)
        for place, around in _PLACES.items()
    },
    "a heading joins a line": PasteCase("<div>Buy [], ok</div>", "Buy <b>Chair</b>, ok", "<h1>Chair</h1>"),
    # Rule 3
    "two paragraphs stay": PasteCase(_EMPTY_LINE, "Hello<p>one</p><p>two</p>", "<p>one</p><p>two</p>"),
    "a list stays": PasteCase(_EMPTY_LINE, f"Hello{_LIST}", _LIST),
    "a centred paragraph stays": PasteCase(_EMPTY_LINE, "Hello" + _CENTRED % "Menu", _CENTRED % "Menu"),
    # Rule 4
    "typing goes on below a table": PasteCase(_EMPTY_LINE, f"Hello{_TABLE}x", _TABLE, "x"),
    "typing stays plain": PasteCase("<div>No.[]</div>", "No.<b>7</b>x", "<b>7</b>", "x"),
    # Rule 5
    "a paste is undone": PasteCase("<div>I want [it], ok</div>", "I want it, ok", _PARAGRAPH, is_undone=True),
    "a paste into a quotation is undone": PasteCase(
        _PLACES["a quotation"] % "I want [it], ok", _PLACES["a quotation"] % "I want it, ok", "<b>7</b>", is_undone=True
    ),
}
