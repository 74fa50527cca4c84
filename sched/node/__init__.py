"""Code that schedulers and workers share: settings, joining the cluster, heartbeats and metrics."""
