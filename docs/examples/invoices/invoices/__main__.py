"""Bills the customers that the command line names, and waits for the sum."""

import sys

from invoices.celery import app

print(app.send_task("invoices.tasks.bill", [sys.argv[1:]]).get())
