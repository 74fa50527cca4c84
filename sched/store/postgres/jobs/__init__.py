"""The path of a job: submit, claim, admission, begin and end, and users' changes on the way."""
