"""Schedulers, clients, and the code that they share with workers. Applications import `rota` instead."""

import sys

from rota.sched.former_imports import Finder

sys.meta_path.append(Finder)
