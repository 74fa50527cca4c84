from accounts.models import Deposit
from asgiref.sync import sync_to_async
from bank.jobs import app
from django.core.mail import send_mail
from rota import Retry


@app.handler(queue="mail", retry=Retry(attempts=8))
async def send_receipt(deposit_id: int) -> None:
    deposit = await Deposit.objects.select_related("account").aget(id=deposit_id)
    text = f"We have credited {deposit.cents} cents."
    await sync_to_async(send_mail, thread_sensitive=False)("Receipt", text, None, [deposit.account.email])
