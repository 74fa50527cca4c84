"""The replacement of worker processes that have ended."""

from types import SimpleNamespace

from rota.workers import worker_processes


def test_the_pause_grows_while_processes_end_early_and_starts_again_after_a_healthy_time(monkeypatch):
    clock = SimpleNamespace(now=0.0)
    monkeypatch.setattr(worker_processes, "time", SimpleNamespace(monotonic=lambda: clock.now))
    place = worker_processes._Place(lambda: SimpleNamespace(pid=1, exitcode=None), healthy=15.0)

    def pause_after(life):
        clock.now += life
        ended, place.process.exitcode = place.process, 1
        place.tend()
        place.tend()
        assert place.process is ended
        pause, clock.now = place.due - clock.now, place.due
        place.tend()
        assert place.process is not ended
        return pause

    assert [pause_after(1.0) for _ in range(8)][-1] >= 15.0
    assert pause_after(16.0) <= 0.5
