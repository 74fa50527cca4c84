-- Drops the table and the columns that only the processes of earlier releases have used.

drop trigger if exists leave_line on rota.history;  -- it reads `goes_on`; functions/end_in_line.sql has its successor
alter table rota.history drop column goes_on;
alter table rota.run drop column progress;
alter table rota.step drop column tied, drop column tasks;
drop table rota.going_on;
