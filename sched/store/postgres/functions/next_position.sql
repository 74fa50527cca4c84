-- Locks a line until the commit, and returns the position that is `added` after its end. Each update leaves a version of the row that
-- the same transaction has to pass again. So one that keeps returning reserves spare positions, an eighth at most, and uses these first.
create or replace function rota.next_position(line text, added bigint) returns bigint language plpgsql as $$
declare
  gap constant bigint := 1000000;
  me constant xid8 := pg_current_xact_id();
  place bigint;
begin
  insert into rota.order_line as l (order_key, last, owner, repeats) values (line, added, me, 0)
  on conflict (order_key) do update set owner = me, repeats = case when l.owner = me then l.repeats + 1 else 0 end,
    last = l.last + added + case when l.owner = me then (1::bigint << ((l.repeats + 1) / 8)) / 4 * gap else 0 end
  where case when l.owner = me and l.repeats >= 16
    then (select p.position + added <= l.last from rota.order_place p where p.order_key = line order by p.position desc limit 1) is not true
    else true end
  returning l.last - (1::bigint << (l.repeats / 8)) / 4 * gap into place;
  if not found then
    select p.position + added into place from rota.order_place p where p.order_key = line order by p.position desc limit 1;
  end if;
  return place;
end $$;

grant execute on function rota.next_position to public;
