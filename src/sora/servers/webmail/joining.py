"""Joins the files with which the webmail starts, so that a browser needs three requests for them instead of a hundred.

This happens in memory whenever the files are read, so the sources need no build step. It relies on their style, which
tests/unit/webmail checks: named imports and exported declarations at the beginning of a line, and no import cycles.
"""

import posixpath
import re
from collections.abc import Mapping
from typing import Final

FIRST_MODULE: Final = "main.js"
JOINED_STYLES: Final = "styles/first.css"
_IMPORT: Final = re.compile(r'^import \{([^}]*)\} from "(\.[^"]+)";', re.M)
_EXPORT: Final = re.compile(r"^export ((?:async )?function\*?|const|let|class) (\w+)", re.M)
_LATER_IMPORT: Final = re.compile(r"""\bimport\((["`])(?=\.)""")
_STYLE_LINK: Final = re.compile(r'<link rel="stylesheet" href="([^"]*?)(styles/[^"]+)">\n')
_TEXTS: Final = re.compile(r"texts/([a-z]+)/[^/]+\.js\Z")


def _resolve(importer: str, source: str) -> str:
    return posixpath.normpath(posixpath.join(posixpath.dirname(importer), source))


def _name_export(path: str, name: str) -> str:
    """Return the name under which the joined module exports a name of one of its parts."""
    return f"{re.sub(r'[^a-z0-9]', '_', path.removesuffix('.js'))}${name}"


def _list_names(written: str) -> list[tuple[str, str]]:
    """Return the exported and the local names between the braces of an import."""
    return [(words[0], words[-1]) for one in written.split(",") if (words := one.split())]


def _address_first_module(importer: str) -> str:
    return f"{'../' * importer.count('/') or './'}{FIRST_MODULE}"


def list_first_modules(scripts: Mapping[str, str]) -> list[str]:
    """Return the modules that the page needs to start, in the order in which a browser would run them."""
    ordered, seen = list[str](), set[str]()

    def visit(path: str) -> None:
        seen.add(path)
        for _, source in _IMPORT.findall(scripts[path]):
            if (imported := _resolve(path, source)) in scripts and imported not in seen:
                visit(imported)
        ordered.append(path)

    if FIRST_MODULE in scripts:
        visit(FIRST_MODULE)
    return ordered


def _write_part(path: str, script: str, variables: Mapping[str, str]) -> str:
    """Return a module as a block of the joined one. `variables` has the module of each `export let`."""

    def write_import(found: re.Match[str]) -> str:
        source = _resolve(path, found[2])
        names = [(name, local) for name, local in _list_names(found[1]) if variables.get(local) != source]
        return "".join(f"const {local} = {_name_export(source, name)};" for name, local in names)

    constants = [name for kind, name in _EXPORT.findall(script) if kind != "let"]
    body = _EXPORT.sub(lambda found: found[2] if found[1] == "let" else f"{found[1]} {found[2]}", script)
    body = _LATER_IMPORT.sub(rf"import(\1./{posixpath.dirname(path) or '.'}/", _IMPORT.sub(write_import, body))
    body = body.replace("import.meta.url", f'new URL("{path}", import.meta.url).href')
    exported = [_name_export(path, name) for name in constants]
    head = f"export let {', '.join(exported)};\n" if exported else ""
    tail = "".join(f"{outer} = {name};" for outer, name in zip(exported, constants, strict=True))
    return f"{head}{{ // {path}\n{body}\n{tail}}}\n"


def join_modules(scripts: Mapping[str, str]) -> dict[str, str]:
    """Return scripts by their paths, of which the first module contains all that the page needs to start.

    The other modules import those parts from it, and the path of each part serves a module that passes its names on.
    """
    first = list_first_modules(scripts)
    # An importer must see later assignments to a variable, so variables stand outside the blocks under their own names.
    variables = {name: path for path in first for kind, name in _EXPORT.findall(scripts[path]) if kind == "let"}
    head = "".join(
        f"let {name}; export {{ {name} as {_name_export(path, name)} }};\n" for name, path in variables.items()
    )

    def adapt(path: str, script: str) -> str:
        if path == FIRST_MODULE:
            return head + "".join(_write_part(one, scripts[one], variables) for one in first)
        if path in first:
            names = ", ".join(f"{_name_export(path, name)} as {name}" for _, name in _EXPORT.findall(script))
            return f'export {{ {names} }} from "{_address_first_module(path)}";\n'

        def write_import(found: re.Match[str]) -> str:
            if (source := _resolve(path, found[2])) not in first:
                return found[0]
            names = ", ".join(f"{_name_export(source, name)} as {local}" for name, local in _list_names(found[1]))
            return f'import {{ {names} }} from "{_address_first_module(path)}";' + "\n" * found[0].count("\n")

        return _IMPORT.sub(write_import, script)

    return {path: adapt(path, script) for path, script in scripts.items()}


def join_texts(scripts: Mapping[str, str]) -> dict[str, str]:
    """Return a module `texts/LANGUAGE.js` for each language, with the texts of all its areas."""
    areas: dict[str, list[str]] = {}
    for path, script in scripts.items():
        if found := _TEXTS.match(path):
            areas.setdefault(found[1], []).append(script.partition("export default")[2].strip().removesuffix(";"))
    return {f"texts/{name}.js": f"export default {{ ...{', ...'.join(parts)} }};\n" for name, parts in areas.items()}


def join_styles(page: str, contents: Mapping[str, bytes]) -> tuple[str, bytes]:
    """Return a page that links `JOINED_STYLES` instead of its style sheets, and the content of that file."""
    links = list(_STYLE_LINK.finditer(page))
    joined = b"\n".join(contents[link[2]] for link in links)
    for link in links:
        page = page.replace(link[0], link[0].replace(link[2], JOINED_STYLES) if link is links[0] else "")
    return page, joined
