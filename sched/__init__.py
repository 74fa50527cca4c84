"""Schedulers, clients, and the code that they share with workers. Applications import `rota` instead."""
