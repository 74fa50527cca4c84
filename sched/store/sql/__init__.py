"""A store for any database that SQLAlchemy supports: SQLite, MariaDB and MySQL.

It locks rows, applies the rules of `rota.sched.model.run` to them, and writes them back. So it has no rules of its own.
"""
