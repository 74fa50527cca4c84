-- An index that finds the running jobs for which a replacement has to wait.

create index if not exists replaced_by on rota.replaced_job (replacement);
