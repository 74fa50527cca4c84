"""Tasks that know nothing of Rota."""

from pathlib import Path

from celery import chord, shared_task

CENTS = {"acme": 1200, "globex": 3400}


@shared_task(bind=True)
def bill(self, customers):
    """Sends an invoice to each customer, and returns their sum."""
    return self.replace(chord((price.s(customer) | send.s(customer) for customer in customers), total.s()))


@shared_task(acks_late=True)
def price(customer):
    return CENTS[customer]


@shared_task(autoretry_for=(ConnectionError,), retry_backoff=1)
def send(cents, customer):
    deliver(customer, f"Please pay {cents / 100:.2f} euros.")
    return cents


@shared_task(acks_late=True)
def total(cents):
    return sum(cents)


def deliver(customer, text):
    """Stands for a mail server, which is down as long as the folder `outbox` is missing."""
    if not Path("outbox").is_dir():
        raise ConnectionError("the mail server is down")
    Path("outbox", f"{customer}.txt").write_text(text, encoding="utf-8")
