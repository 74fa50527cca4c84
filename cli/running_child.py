"""The child process of `app.running()`. `sched/apps/running.py` is the parent's side."""

import os
import sys
from multiprocessing.connection import Connection

from rota.sched.node.lifecycle import die_with_parent


def main() -> int:
    die_with_parent(os.dup(0))  # before the slow imports
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    from rota.cli.commands.run import run_app  # noqa: PLC0415
    from rota.cli.commands.scheduler_worker import prepare_process  # noqa: PLC0415
    from rota.sched.apps.load_app import load_app  # noqa: PLC0415
    from rota.sched.apps.running import check_complete  # noqa: PLC0415
    from rota.sched.base.errors import RotaError  # noqa: PLC0415

    parent = Connection(int(sys.argv[1]))
    os.set_inheritable(parent.fileno(), False)
    options, parts, level = parent.recv()

    def answer(error: RotaError | None = None) -> None:
        with parent:
            parent.send(error)

    try:
        prepare_process(level, as_json=False)
        check_complete(load_app(options["app"]), options["app"], parts)
        return run_app(on_start=answer, **options)
    except RotaError as error:
        if parent.closed:
            raise SystemExit(f"rota: {error}") from None
        answer(error)
        return error.exit_code


if __name__ == "__main__":
    sys.exit(main())
