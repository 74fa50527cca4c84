"""The commands of `rota`."""
