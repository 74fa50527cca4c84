-- JSON with sorted keys and without spaces, as the client writes it.
create or replace function rota.canonical_json(value jsonb) returns text language plpgsql immutable strict parallel safe as $$
begin
  return case jsonb_typeof(value)
    when 'object' then (
      select concat('{', string_agg(concat(to_json(e.key), ':', rota.canonical_json(e.value)), ',' order by e.key collate "C"), '}')
      from jsonb_each(value) e)
    when 'array' then (
      select concat('[', string_agg(rota.canonical_json(e.value), ',' order by e.n), ']')
      from jsonb_array_elements(value) with ordinality e(value, n))
    else value::text end;
end $$;
