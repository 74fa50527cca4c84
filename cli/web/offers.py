"""The values that the filters of a screen offer. They come from small tables, from the latest rows, and from the page itself."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Mapping

    from rota.cli.web.connections import Desk

MOST = 500
"""The most values that a filter offers."""


async def offers(desk: Desk, context: Mapping[str, Any]) -> dict[str, list[str]]:
    """The filters of a screen, each with the values that are known to exist."""
    status, client, kind = await desk.status(), desk.client, context["kind"]
    known: dict[str, set[str]] = {
        "queue": {queue["name"] for queue in status.queues},
        "handler": set(await client.run(client.store.handlers())),
        "tenant": {
            each["name"].removeprefix("tenant:") for each in status.limits if each["name"].startswith("tenant:")
        },
    }
    if tenants := getattr(client.store, "tenants", None):
        known["tenant"].update(await desk.shared(f"tenants of {kind}", lambda: client.run(tenants(kind, MOST))))
    for name, values in known.items():
        values.update(row[name] for row in context.get("rows", ()) if row.get(name))
    return {name: sorted(known.get(name, ()))[:MOST] for name in context["names"]}
