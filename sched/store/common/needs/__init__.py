"""Jobs that wait for jobs (`sched/model/needs.py`)."""
