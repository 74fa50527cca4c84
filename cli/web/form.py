"""Defines a form whose fields come from the store. `form_requests.py` lists these forms, and handles their requests."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from rota.cli.actions import Action, command
lazy from rota.cli.web.connections import Desk, Query
lazy from rota.cli.web.preview_schedule import Timing


@dataclass(kw_only=True)
class Form:
    """A form, as the store has its subject now.

    action: has the fields, each with its stored value.
    question, button: the heading, and the text of the button.
    hidden: the hidden fields, such as those that name the subject.
    version: changes whenever someone changes the subject. Empty if that does not exist.
    links: the queries of related forms, by the texts of their links.
    previews: whether the form has a timing.
    """

    action: Action
    question: str
    button: str = "Save"
    hidden: Mapping[str, str] = field(default_factory=dict)
    version: str = ""
    links: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    previews: bool = False

    def words(self, typed: Query) -> list[str]:
        """The command for what the user has typed. Raises UsageError for a mistake."""
        return command(self.action, typed)

    async def timing(self, desk: Desk, typed: Query) -> Timing | None:  # noqa: ARG002 - for subclasses
        """When the schedule would run. Raises as the command would."""
        return None

    def changes(self, version: str) -> Sequence[str]:  # noqa: ARG002 - for subclasses
        """Says who has changed what since a version, if the store records that."""
        return ()


def with_values(action: Action, values: Mapping[str, str], **choices: Sequence[str]) -> Action:
    """Returns the action with only the fields that are in `values`. `choices` has suggestions for some of them."""
    inputs = (each for each in action.inputs if each.name in values)
    return action._replace(
        inputs=[each._replace(value=values[each.name], choices=choices.get(each.name, ())) for each in inputs]
    )
