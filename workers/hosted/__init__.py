"""Runs handlers in a host, such as Celery's worker.

The host starts a `Bridge`, an ordinary Rota worker in a process of its own. The bridge begins runs, passes them to the
host over a socket, and stores the outcomes that come back. So leases are renewed even while the host is busy, and the
bridge needs none of the host's code.

    messages.py       the messages between the two
    bridge.py     the bridge
    host.py       the host's handle on a bridge, and the attempts in the host's processes
    reports.py    the names of the handlers that report outcomes to the host
    pool_logs.py  the logs of attempts whose process is killed
"""
