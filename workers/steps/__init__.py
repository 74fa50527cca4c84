"""Runs the steps, waits and calls of handlers, so that what a handler has acted on is the same at each resume.

Start at `Steps.visit` in `steps.py`, through which each call goes. Each folder imports only from the ones after it:

- `checks` stops a resume that has left its stored path.
- `replay` gives asyncio tasks their outcomes, timeouts and locks in the stored order.
- `tasks` names a handler's asyncio tasks, and finds out what they are doing.
"""

import logging

log = logging.getLogger(__name__)
