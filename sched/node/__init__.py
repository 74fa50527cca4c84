"""Code shared by schedulers and workers, which Rota calls *nodes*: settings, membership, heartbeats and metrics."""
