"""Django sends the signals of `migrate` and `flush` only to apps that have this module. Rota's tables are not models."""
