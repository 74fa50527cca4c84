"""The app of `make chaos STACK=embedded`."""

import embedded_app
from batch_app import with_batches

app = with_batches(embedded_app.app)
