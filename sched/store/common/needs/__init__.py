"""Jobs that wait for jobs (`sched/model/needs.py`). Every store uses these modules, and provides the statements.

An `Edge` ties a job that waits (`Edge.waiter`) to one of its members. The edge stays open until a scheduler has
recorded on it how the member ended.
"""
