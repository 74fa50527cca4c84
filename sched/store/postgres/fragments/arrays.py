"""Array parameters in Postgres' own text format."""

from collections.abc import Iterable, Sequence


def array(values: Iterable[object]) -> str:
    """An array parameter in Postgres' own text format, for ids, ticks and numbers, which need no quotes.

    The driver inspects every element of a list. For large batches that takes longer than the statement itself.
    """
    return text_array(map(str, values))


def text_array(values: Iterable[str]) -> str:
    """Like `array`, for values that are text already."""
    return f"{{{','.join(values)}}}"


def quoted(values: Iterable[str]) -> str:
    """Like `array`, for any text."""
    escaped = (value.replace("\\", "\\\\").replace('"', '\\"') for value in values)
    return array(f'"{value}"' for value in escaped)


def quoted_or_null(values: Sequence[str | None]) -> str | None:
    """Like `quoted`, for texts that are often all None. `unnest` pads a missing array with nulls."""
    if values.count(None) == len(values):
        return None
    return text_array("null" if value is None else quoted([value])[1:-1] for value in values)


def repeating(values: Sequence[object]) -> str:
    """Like `array`, for times, numbers, short texts and None. Most values of a batch are equal, so each is formatted once."""
    texts = {value: quoted([value])[1:-1] if isinstance(value, str) else f'"{value}"' for value in set(values)}
    texts[None] = "null"
    return text_array(map(texts.__getitem__, values))


def sparse(values: Sequence[object]) -> list[object] | None:
    """An array parameter for values that are usually all None. `unnest` pads the shorter array with nulls."""
    return None if values.count(None) == len(values) else list(values)
