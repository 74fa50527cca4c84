"""Turns a row of a file into a job. Each column is an argument of the handler, or an option of the job."""

import json
import shlex
from collections.abc import Mapping
from functools import cache, lru_cache
from typing import Any, NamedTuple

from rota.cli.digits import plain, with_decimals
from rota.cli.files.cells import Cells, canonical, formats_of, is_local
from rota.cli.files.read_rows import Cell, folded
from rota.cli.options import CALENDAR, DEFINITION, KINDS, RECURRING, advise_queue, defined
from rota.cli.render import output
from rota.sched.base.arguments import quoted
from rota.sched.base.errors import UsageError
from rota.sched.base.json_schema import fault, linked
from rota.sched.base.sizes import refuse_far_too_large
from rota.sched.handlers.secret_places import sealed
from rota.sched.handlers.signature import check_args
from rota.sched.model.job import Call, NewJob
from rota.sched.model.job_graph import check_once
from rota.sched.model.names import HandlerRow, check_on_late, find_handler
from rota.sched.model.request import Submission, new_job
from rota.sched.timing.advice import advice
from rota.sched.timing.schedule import Schedule, When, as_given

_AS_GIVEN = ("meta", "key", "name", "queue", "tenant", "order_key", "release_on_dead")
"""The options that go to the submit unchanged."""
OPTIONS = {folded(name): name for name in ("handler", "args", *_AS_GIVEN, *DEFINITION)}
OPTIONS |= {"in": "after", "timezone": "tz"}
"""The options that a row can have, by their folded names."""
_OF_ONE_JOB = ("needs", "regardless")
"""The options of a submit that no row can have."""
_USUAL_ARGUMENTS = ("priority", "deadline", "on_late")
"""For a handler that accepts any argument name, these columns are arguments, unless they begin with `job.`."""
_NOT_TEXT = {
    "args": {"type": "object"},
    "meta": {"type": "object"},
    "exclude": {"type": "array"},
    "release_on_dead": {"type": "boolean"},
}
_EXPRESSIONS = {"type": "array", "items": {"type": "string"}, "minItems": 1}


class Layout(NamedTuple):
    """The meaning of a row's columns: the column of each argument and of each option, and the schema of the arguments."""

    arguments: dict[str, str]
    options: dict[str, str]
    schema: Mapping[str, Any]


class ColumnError(UsageError):
    """The columns do not fit the handler, so every row that has them is wrong."""


class RowJobs:
    """Makes the jobs of one file.

    Args:
        known: All handlers that workers have registered in the store.
        shared: The options of the command, which apply to rows that do not have their own.
        cells: The reader of the file's cells.
        how: the advice for naming one handler for all rows, for error messages.
    """

    def __init__(self, known: dict[str, HandlerRow], shared: Mapping[str, Any], cells: Cells, how: str) -> None:
        self._how = how
        self._known = known
        self._shared = {name: value for name, value in shared.items() if value}
        self._cells = cells
        self._layout = lru_cache(1000)(self._find_layout)
        self._formats = cache(self._find_formats)
        self._defined = lru_cache(1000)(self._define)
        self._warn = cache(output.complain)
        self._advise_queue = lru_cache(1000)(lambda queue: advise_queue(queue, known))
        self._handlers = [find_handler(shared["handler"], known)] if shared["handler"] else list(known.values())

    def names(self) -> list[str]:
        """The names that a header can have."""
        arguments = [name for handler in self._handlers for name in handler.schema.get("properties", ())]
        return [*arguments, *OPTIONS, *(f"args.{name}" for name in arguments), *(f"job.{name}" for name in OPTIONS)]

    def job(self, row: Mapping[str, Any]) -> tuple[NewJob, object]:
        """Returns the job of a row, and its content: the values from which its job key is derived.

        Raises UsageError, NotFound or Refused.
        """
        call, when, options, content = self._read(row)
        return new_job(call, when, **options), content

    def member(self, row: Mapping[str, Any]) -> Submission:
        """Returns the job of a row for another job's `needs`, the list of jobs to wait for. Raises as `job`."""
        call, when, options, _ = self._read(row)
        check_once(new_job(call, when, **options))
        return Submission(call, when, **options)

    def _read(self, row: Mapping[str, Any]) -> tuple[Call, When, dict[str, Any], object]:
        name = self._handler(row)
        layout = self._layout(name, tuple(row))
        own = {
            option: self._option(option, column, row[column])
            for option, column in layout.options.items()
            if row[column] is not None and str(row[column]).strip()
        }
        timed = not own.keys().isdisjoint(KINDS)
        options = {option: value for option, value in self._shared.items() if not (timed and option in KINDS)} | own
        args = self._arguments(row, layout, own.get("args", {}), options.get("tz"))
        refuse_far_too_large(args)
        args = sealed(layout.schema, with_decimals(layout.schema, args))
        check_args(layout.schema, args, name)
        when, policy = self._defined(json.dumps({each: options[each] for each in options if each in DEFINITION}))
        self._advise_queue(options.get("queue"))
        handler = self._known[name]
        rest = {option: options[option] for option in _AS_GIVEN if option in options}
        # The command's time, zone and policy are left out of the content. So a second try with `--at "$(date ...)"` or
        # another `--tz` derives the same keys.
        time = {each: own[each] for each in own if each in {*KINDS, "tz", "start", "end"}}
        time = time if "rrule" in own else {"tz": "UTC"} | time  # a rule can name its zone itself
        own_when = self._defined(json.dumps(time))[0] if timed else None
        own_time = own_when and (as_given(own_when) if isinstance(own_when, Schedule) else own_when).to_json()
        content = [handler.name, self._values(name, args), rest.get("tenant"), own_time]
        content += [own["order_key"]] if "order_key" in own else []
        content += [[each, own[each]] for each in CALENDAR if each in own]
        return Call(handler.name, args, handler.queue), when, rest | policy, content

    def _values(self, handler: str, args: Mapping[str, Any]) -> dict[str, Any]:
        """Returns the arguments in a canonical form, so that a row keeps its key if a spreadsheet saves 19.90 as 19.9."""
        formats = self._formats(handler)
        return {name: canonical(value, formats.get(name, ())) for name, value in args.items() if value is not None}

    def _find_formats(self, handler: str) -> dict[str, set[str]]:
        arguments = linked(self._known[handler].schema).get("properties", {})
        return {name: formats_of(schema) for name, schema in arguments.items() if isinstance(schema, dict)}

    def _handler(self, row: Mapping[str, Any]) -> str:
        given = self._shared.get("handler")
        if given is None:
            columns = [column for column in row if folded(column) in {"job.handler", "handler"}]
            if not columns:
                raise ColumnError(f"it names no handler: add a column 'handler', or {self._how}")
            return str(row[max(columns, key=len)]).strip()
        column = self._layout(given, tuple(row)).options.get("handler")
        named = str(row[column] or "").strip() if column else ""
        if named not in {"", self._handlers[0].name, f"{self._handlers[0].app}.{self._handlers[0].name}"}:
            raise UsageError(f"its handler is {named!r}, but the command names {given!r}: leave out one of them")
        return str(given)

    def _find_layout(self, handler: str, columns: tuple[str, ...]) -> Layout:
        schema = linked(find_handler(handler, self._known).schema)
        layout = Layout({}, {}, schema)
        for column in columns:
            is_option, name = _meaning(column, schema)
            places = layout.options if is_option else layout.arguments
            if places.setdefault(name, column) != column:
                raise ColumnError(f"the columns {places[name]!r} and {column!r} both mean {name}: remove one")
        return layout

    def _option(self, option: str, column: str, value: Any) -> Any:
        self._cells.column = column
        schema = _EXPRESSIONS if option == "cron" and str(value).lstrip().startswith("[") else _NOT_TEXT.get(option)
        if isinstance(value, Cell):
            value = self._cell(column, value.strip(), schema or {}, None)
        if schema:
            if wrong := fault(schema, value):
                raise UsageError(f"{wrong.text(column)} in JSON")
            return value if option == "args" else plain(value)
        if type(value) not in {str, int}:
            raise UsageError(f"{column} is {quoted(value)}: give text")
        try:
            return self._cells.moment(str(value)) if option in {"at", "start", "end"} else str(value)
        except UsageError as error:
            raise UsageError(f"{column} {quoted(value)} {error}") from None

    def _arguments(self, row: Mapping[str, Any], layout: Layout, own: dict[str, Any], tz: str | None) -> dict[str, Any]:
        schema, args = layout.schema, self._shared.get("args", {}) | own
        for name, column in layout.arguments.items():
            value, wanted = row[column], schema.get("properties", {}).get(name, schema.get("additionalProperties", {}))
            if isinstance(value, Cell) and not value.strip():
                if name in args or name not in schema.get("required", ()):
                    continue
                value = None if wanted and fault(wanted, None) is None else str(value)
            elif wanted is False:
                takes = ", ".join(schema.get("properties", ())) or "none"
                raise ColumnError(
                    f"the column {column!r} is neither an option nor an argument of the handler (it takes {takes}): "
                    f"name the columns in a header, or skip this one with --ignore {shlex.quote(column)}"
                )
            elif isinstance(value, Cell):
                if wanted in ({}, True):
                    self._warn(f"the argument {name} has no type annotation, so its cells stay text")
                value = self._cell(column, value, {} if wanted is True else wanted, tz)
            if name in own:
                raise UsageError(f"it has the argument {name} in args and in a column: remove one")
            args[name] = value
        return dict(args)

    def _cell(self, column: str, cell: str, schema: Mapping[str, Any], tz: str | None) -> Any:
        self._cells.column = column
        try:
            return self._cells.value(cell, schema, tz)
        except UsageError as error:
            raise UsageError(f"{column} {quoted(str(cell))} {error}") from None

    def _define(self, options: str) -> tuple[When, dict[str, Any]]:
        definition = json.loads(options)
        if not (definition.keys() & set(RECURRING) or is_local(definition.get("at", "").replace(" ", "T"))):
            definition.pop("tz", None)  # it is for the other rows, or for the arguments
        when, policy = defined(definition)
        check_on_late(policy.get("on_late"), self._known)
        for sentence in advice(when) if isinstance(when, Schedule) else ():
            self._warn(sentence)
        return when, policy


def _meaning(column: str, schema: Mapping[str, Any]) -> tuple[bool, str]:
    """Returns whether a column is an option, and the name of its option or argument. An argument wins over an option."""
    prefix, _, rest = column.partition(".")
    if prefix.lower() == "job" and folded(rest) in OPTIONS:
        return True, OPTIONS[folded(rest)]
    name = rest if prefix.lower() == "args" and rest else column
    parameters = schema.get("properties", {})
    alike = [each for each in parameters if folded(each) == folded(name)]
    if name in parameters or len(alike) == 1:
        return False, name if name in parameters else alike[0]
    if folded(rest if prefix.lower() == "job" else column) in _OF_ONE_JOB:
        raise ColumnError(
            f"the column {column!r} is not supported, because a row cannot wait for other jobs: submit such a job with "
            f"--needs or --needs-file. If the column is an argument, call it args.{rest or column}"
        )
    option = OPTIONS.get(folded(column))
    if option not in {None, "handler", "args"} and schema.get("additionalProperties", True) is not False:
        if option in _USUAL_ARGUMENTS:
            return False, name
        raise ColumnError(
            f"the column {column!r} can be an option or an argument, because the handler accepts any argument name: "
            f"call it job.{option} or args.{column}"
        )
    return option is not None, option or name
