from accounts import views as accounts
from django.urls import path
from statements import views as statements

urlpatterns = [
    path("accounts/", accounts.open_account),
    path("accounts/<int:account_id>/deposits/", accounts.deposit),
    path("accounts/<int:account_id>/statements/", statements.order),
    path("statements/<str:result_id>/", statements.show),
]
