"""The transactions that commit a handler's writes together with its run."""
