from bank.jobs import app
from django.db.models import F
from rota.contrib.django import atomic
from statements.jobs import send_receipt

from accounts.models import Account, Deposit


@app.handler
def credit(deposit_id: int) -> None:
    """Credits a deposit exactly once, even if the worker dies: both writes and the next job commit with the run's completion."""
    with atomic():
        deposit = Deposit.objects.get(id=deposit_id)
        Account.objects.filter(id=deposit.account_id).update(cents=F("cents") + deposit.cents)
        deposit.credited = True
        deposit.save()
        send_receipt.call(deposit_id).submit()
