"""What members do beside jobs: heartbeats, sweeps, events and housekeeping."""
