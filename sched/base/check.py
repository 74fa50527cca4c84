"""The result of a check of `rota doctor`, which stores and brokers both give."""

from __future__ import annotations

from dataclasses import asdict, dataclass
from typing import Any, Literal


@dataclass(frozen=True, slots=True)
class Check:
    """One result of `rota doctor`. A remedy is dropped if the state is ok. `figures` are for scripts."""

    name: str
    state: Literal["ok", "warning", "failed"]
    text: str
    remedy: str = ""
    figures: Any = None

    def __post_init__(self) -> None:
        if self.state == "ok":
            object.__setattr__(self, "remedy", "")

    def to_json(self) -> dict[str, Any]:
        """The keys are name, state, text, remedy and figures. `told` is the deprecated name of `text`."""
        return {**asdict(self), "told": self.text}
