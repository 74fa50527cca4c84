-- Finds the handler that a dead or cancelled run calls. `own` and `whole` are the keys for the run's handler and for its app.
-- Null leaves one of them out.
create or replace function rota.reaction(its_handler text, its_queue text, own text, whole text) returns jsonb language plpgsql stable as $$
declare
  its_app text;
  target jsonb;
begin
  select h.app, h.options -> 'on_dead' -> own into its_app, target from rota.handler h where h.name = its_handler
  order by exists (select from rota.served s where s.queue = its_queue and s.app = h.app) desc, h.seen_at desc limit 1;
  if not found then
    select h.app into its_app from rota.served s join rota.handler h on h.app = s.app where s.queue = its_queue
    order by h.seen_at desc limit 1;
  end if;
  if target is null then
    select h.options -> 'on_dead' -> whole into target from rota.handler h
    where h.app = its_app and h.options -> 'on_dead' ? whole
      and h.seen_at > (select max(seen_at) from rota.handler where app = its_app) - interval '10 s'
    order by h.seen_at desc limit 1;
  end if;
  return target;
end $$;

revoke execute on function rota.reaction from public;
