"""Workers, which run the handlers. Applications import `rota` instead.

The modules of this package share these terms:

    slot    the capacity for one run at a time
    fence   a number that identifies an attempt, and is valid while that attempt owns the run
    end     the worker's report to the store on an attempt: usually its outcome, sometimes a checkpoint or progress
    step    a part of a handler whose result is stored, so that a later attempt skips it
    resume  after a sleep or a wait, the worker calls the handler from the start, and the handler skips its stored steps
"""
