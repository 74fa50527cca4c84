"""SQL that removes the parts that vary, such as numbers, from the reason of a dead run.

Lists group dead runs by the result, which they show as `cause`, and a filter can select one.
"""

from rota.sched.model import dead

_SPACES = r"[\t-\r\u001c-\u0020\u0085\u00a0\u1680\u2000-\u200a\u2028\u2029\u202f\u205f\u3000]+"
"""White space as Python sees it. In Postgres, the class of spaces depends on the locale."""


def _words(characters: int) -> str:
    return f"btrim(regexp_replace(left(reason, {characters}), '{_SPACES}', ' ', 'g'))"


def _cause() -> str:
    text = _words(dead.READ)
    for pattern, replacement in dead.PHRASES:
        text = f"regexp_replace({text}, '{pattern}', '{replacement}', 'g')"
    text = f"regexp_replace({text} || ' ', '[^ ]*{dead.VARIES}', '# ', 'g')"
    return f"coalesce(nullif(rtrim(left({text}, {dead.KEPT})), ''), '#')"


CAUSE = _cause()
"""The cause of a dead run, as `rota.sched.model.dead.cause_of` returns it."""
_NUMBERED = f"coalesce(nullif(regexp_replace({_words(dead.KEPT)}, '[^ ]*[0-9][^ ]*', '#', 'g'), ''), '#')"
HAS_CAUSE = f"({_NUMBERED} = %(cause)s or {CAUSE} = replace(%(cause)s, '{dead.EXACT}', ''))"
"""The condition of the filter `cause`. It mirrors `rota.sched.model.dead.has_cause`."""
