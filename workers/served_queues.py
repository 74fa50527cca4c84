"""The queues that a worker serves, and their weights. Workers and the sandbox both check an app here."""

import logging
from collections.abc import Collection

from rota.sched.apps.several_apps import queues_of
from rota.sched.base.errors import UsageError
from rota.sched.base.weights import parse_queues
lazy from rota.sched.apps.app import App
lazy from rota.sched.node.settings import Settings

log = logging.getLogger("rota.workers.service")  # users configure this name


def served_queues(app: App, chosen: Collection[str]) -> list[str]:
    """Returns the queues that a worker serves: the chosen queues, or else those of the app.

    Logs a warning for each chosen queue that no handler declares.
    """
    declared = queues_of(app)
    for queue in sorted(set(chosen) - declared):
        log.warning(
            "no handler of app %s declares queue %s (they declare %s): only jobs that name this queue arrive there",
            app.name,
            queue,
            ", ".join(sorted(declared)),
        )
    return sorted(set(chosen) or declared)


def queue_weights(app: App, settings: Settings) -> dict[str, int]:
    """Returns the weight of each served queue: from the settings, else from the app, else 1.

    The result is empty if the worker serves only one queue, or no queue was given a weight.

    Raises UsageError if the app has a weight for a queue that neither its handlers nor the settings name.
    """
    chosen, declared = parse_queues(settings.queues), queues_of(app)
    for queue in sorted(app.weights.keys() - declared - chosen.keys()):
        raise UsageError(
            f"app {app.name} has a weight for queue {queue!r}, which this worker does not serve and no handler declares "
            f"(they declare {', '.join(sorted(declared))}): correct the name, give a handler that queue, "
            f"or move the weight to --queue {queue}:{app.weights[queue]}"
        )
    given = {queue: chosen.get(queue) or app.weights.get(queue) for queue in sorted(chosen or declared)}
    return {queue: weight or 1 for queue, weight in given.items()} if len(given) > 1 and any(given.values()) else {}
