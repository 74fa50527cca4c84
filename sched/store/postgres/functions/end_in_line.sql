create or replace function rota.end_in_line() returns trigger language plpgsql security definer set search_path = pg_catalog, pg_temp as $$
begin
  if not rota.leave_line(new.job_id, tg_argv[0] = 'dead') then
    return null;
  elsif tg_table_name <> 'dead' then
    if new.outcome <> 'succeeded' or new.fence is null then  -- this may be a user's transaction
      perform rota.notify_at_commit(concat('@o ', extract(epoch from clock_timestamp()), ' '));
      return null;
    end if;
  end if;
  perform pg_notify('rota_wake', '@o* 0 ');
  return null;
end $$;

revoke execute on function rota.end_in_line from public;

create or replace trigger leave_line after insert on rota.history for each row
when (new.order_key is not null) execute function rota.end_in_line('ended');

create or replace trigger leave_line after insert or update of fence on rota.dead for each row
when (new.order_key is not null) execute function rota.end_in_line('dead');
