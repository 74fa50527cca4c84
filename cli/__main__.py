"""The start of the console script `rota`, and of `python -m rota.cli`."""

import gc

from rota.sched.base.garbage import uncollected
from rota.sched.node.container_init import step_aside


def main() -> None:
    step_aside()
    with uncollected():
        from rota.cli import main as command_line  # noqa: PLC0415 - process 1 would miss signals during this import

        gc.freeze()  # modules stay, so no later collection needs to visit them
    command_line.main()


if __name__ == "__main__":
    main()
