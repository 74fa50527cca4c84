"""Rewrites the messages of commands for people who have filled in a form."""

import re

from rota.cli.actions import ACTIONS, Action

_PARSER = re.compile(r"\AUsage: .*?^Error: ", re.DOTALL | re.MULTILINE)
"""The lines that the parser of the command line prints before its own errors."""
_OPTION = re.compile(
    r"`[^`\n]*`"  # a command to type
    r"|\s\(option\s--(?P<named>[a-z-]+)\)"
    r"|(?<=for\s)'--(?P<quoted>[a-z-]+)'(?=:)"  # as the parser names it
    r"""|(?<!\w)(?:'[^'\n]*'|"[^"\n]*")"""  # a value
    r"|(?<![\w-])--(?P<bare>[a-z][a-z-]*)(?:\s\(`\w+`[^()]*\))?"  # perhaps with its name in Python
)
_LABELS = {each.name: each.label for action in ACTIONS.values() for each in action.inputs}


def in_form_words(text: str, action: Action) -> str:
    """Replaces each option with the label of its field. Whole commands and quoted values stay as they are."""
    labels = _LABELS | {each.name: each.label for each in action.inputs}

    def label(found: re.Match[str]) -> str:
        if not (name := found["named"] or found["quoted"] or found["bare"]):
            return found[0]
        field = f"“{labels[name]}”" if name in labels else name.replace("-", " ")
        return f" (field {field})" if found["named"] else field

    return _OPTION.sub(label, _PARSER.sub("", text))
