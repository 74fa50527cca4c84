"""A task of `django.tasks`, which knows nothing of Rota. With Django 6, import it from `django.tasks`."""

from accounts.models import Deposit
from django_tasks import task


@task
def statement(account_id):
    credited = Deposit.objects.filter(account_id=account_id, credited=True).order_by("id")
    return list(credited.values_list("cents", flat=True))
