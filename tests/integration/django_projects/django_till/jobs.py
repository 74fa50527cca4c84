"""Handlers that write entries in many ways. An entry that begins with `lost` must never commit."""

import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from unittest import mock

from asgiref.sync import sync_to_async
from django.db import IntegrityError, connection, transaction
from rota import Retry, Snooze, Superseded
from rota.contrib.django import atomic

from django_till.app import app
from django_till.models import Entry

ONCE, AGAIN = Retry(attempts=1), Retry(attempts=2, base=0.01)
INSERT = "insert into django_till_entry (text) values (:text || '%')"


def write(text):
    return Entry.objects.create(text=text)


@app.handler(retry=ONCE)
@atomic
def note(text: str) -> str:
    return write(text).text


@app.handler(retry=ONCE)
async def in_task(text: str) -> str:
    await Entry.objects.acount()
    return await sync_to_async(note)(text)


@app.handler(retry=ONCE, isolate="process")
def in_process(text: str) -> str:
    return note(text)


@app.handler(retry=ONCE)
def in_thread(ctx, text: str) -> str:
    def work():
        with atomic(ctx):
            write(text)
        connection.close()

    with ThreadPoolExecutor() as pool:
        pool.submit(work).result()
    return text


@app.handler(retry=ONCE)
def everything(ctx) -> None:
    ctx.write(INSERT, {"text": "before"})
    with atomic():
        write("model")
        ctx.write(INSERT, {"text": "inside"})
        ctx.follow(note.call("followed"))
        ctx.submit(note.call("submitted"))
        transaction.on_commit(lambda: note.call("on commit").submit())
        with suppress(ValueError), transaction.atomic():
            note.call("lost with the savepoint").submit()
            ctx.follow(note.call("lost with the savepoint"))
            ctx.write(INSERT, {"text": "lost with the savepoint"})
            raise ValueError


@app.handler(retry=ONCE)
def plain_transactions(ctx) -> None:
    with suppress(ValueError), transaction.atomic():
        note.call("lost with the transaction").submit()
        ctx.submit(note.call("lost with the transaction"))
        app.client.submit(note.call("lost with the transaction"))
        raise ValueError
    with transaction.atomic():
        note.call("committed").submit()


@app.handler(retry=ONCE)
def records_in_plain_transactions(ctx) -> None:
    for text in ("lost", "kept"):
        with transaction.atomic():
            ctx.follow(note.call(f"{text} job"))
            ctx.write(INSERT, {"text": f"{text} write"})
            transaction.set_rollback(text == "lost")


@app.handler(retry=ONCE)
def given_up(ctx) -> str:
    with mock.patch.object(ctx._attempt.execution, "phase", new="given_up"), transaction.atomic():
        try:
            return note.call("lost with the run").submit().id
        except Superseded:
            return "refused"


@app.handler(retry=AGAIN)
def in_steps(ctx) -> None:
    for step in range(ctx.last_checkpoint or 0, 3):
        with atomic(checkpoint=step + 1):
            write(f"step {step}")
            if (step, ctx.attempt) == (1, 1):
                raise ValueError


@app.handler(retry=AGAIN)
def fails_after_its_block(ctx) -> int:
    with atomic():
        write("in the block")
    write("after the block")
    if ctx.attempt == 1:
        raise ValueError
    return Entry.objects.count()


@app.handler(retry=ONCE)
def polls() -> None:
    with atomic():
        ready = Entry.objects.filter(text="ready").exists()
    if not ready:
        raise Snooze(1)


@app.handler(retry=ONCE)
def several_blocks(ctx, *, threads: bool) -> None:
    def block(text):
        with suppress(ValueError), atomic(ctx):
            write(text)
            ctx.submit(note.call(f"{text} job"))
            transaction.on_commit(lambda: write(f"{text} callback"))
            if text == "lost":
                raise ValueError

    for text in ("first", "lost", "last"):
        with ThreadPoolExecutor() as pool:
            pool.submit(block, text).result() if threads else block(text)


@app.handler(retry=AGAIN)
def callback_fails() -> None:
    with atomic():
        write("once")
        transaction.on_commit(lambda: 1 / 0)


@app.handler(retry=ONCE)
def misuse(ctx, how: str) -> None:
    if how == "nested":
        with transaction.atomic():
            note("lost")
    if how == "thread":
        with ThreadPoolExecutor() as pool:
            pool.submit(note, "lost").result()
    with atomic(using="other" if how == "other" else None), connection.cursor() as cursor:
        entry = write("lost")
        ctx.submit(note.call("lost"))
        transaction.on_commit(lambda: write("lost"))
        if how == "raise":
            raise ValueError("out of stock")
        if how == "swallow":
            with suppress(IntegrityError):
                Entry.objects.create(id=entry.id)
        if how == "commit":
            cursor.execute("commit")
        if how == "twice":
            note("lost")


@app.handler(retry=ONCE)
def escapes(ctx, alias: str) -> None:
    with ctx.transaction() if alias == "default" else atomic():
        Entry.objects.using(alias).count()
        Entry.objects.using(alias).create(text="lost")


@app.handler(retry=ONCE)
def waits(ctx, gate: str) -> None:
    """The first attempt waits inside its transaction until the file `gate` exists."""
    with atomic():
        write(f"by {os.getpid()}")
        with suppress(FileExistsError), Path(f"{gate}.reached").open("x"):
            while not Path(gate).exists():
                time.sleep(0.02)


@app.handler
def note_signal(ctx) -> None:
    text = ctx.wait_for("text")
    with atomic():
        write(text)
