"""Adds a handler to the app of `player.py` whose blocks are Django's `atomic()`."""

from django import db
from rota import Context
from rota.contrib.django import atomic

from tests.handlers.player import RETRY, Player, app, finish


class DjangoPlayer(Player):
    rejected = db.IntegrityError

    def transaction(self, **options):
        return atomic(**options)

    def sql(self, _, statement, values):
        with db.connection.cursor() as cursor:
            cursor.execute(statement.replace(":program", "%(program)s").replace(":n", "%(n)s"), values)


@app.handler(retry=RETRY)
def in_atomic(ctx: Context, program: int, steps: list, folder: str) -> None:
    finish(DjangoPlayer(ctx, program, folder).run(steps))
