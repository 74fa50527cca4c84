from django.http import Http404, JsonResponse
from django.views.decorators.http import require_POST
from django_tasks.exceptions import TaskResultDoesNotExist

from statements.tasks import statement


@require_POST
def order(request, account_id):
    return JsonResponse({"id": statement.enqueue(account_id).id}, status=202)


def show(request, result_id):
    try:
        result = statement.get_result(result_id)
    except TaskResultDoesNotExist:
        raise Http404 from None
    deposits = result.return_value if result.status == "SUCCESSFUL" else None
    return JsonResponse({"status": result.status, "deposits": deposits})
