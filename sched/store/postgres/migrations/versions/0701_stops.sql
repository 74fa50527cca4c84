create index if not exists replaced_by on rota.replaced_job (replacement);
