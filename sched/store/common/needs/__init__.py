"""Jobs that wait for jobs (`sched/model/needs.py`). Every store uses these modules, and provides the statements.

A *waiter* is a job that waits for other jobs, its *members*. A waiter with its members is a *batch*. An *edge* ties a
waiter to one member, and is *open* until a scheduler has recorded on it how the member ended. A *dead* member has failed
for good, until someone redrives it.
"""
