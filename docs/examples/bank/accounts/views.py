from django.db import transaction
from django.http import JsonResponse
from django.shortcuts import get_object_or_404
from django.views.decorators.http import require_POST

from accounts.jobs import credit
from accounts.models import Account, Deposit


@require_POST
def open_account(request):
    return JsonResponse({"id": Account.objects.create(email=request.POST["email"]).id}, status=201)


@require_POST
@transaction.atomic
def deposit(request, account_id):
    """Stores the deposit and its job, or neither."""
    account = get_object_or_404(Account, id=account_id)
    stored = Deposit.objects.create(account=account, cents=int(request.POST["cents"]))
    return JsonResponse({"job": credit.call(stored.id).submit().id}, status=202)
