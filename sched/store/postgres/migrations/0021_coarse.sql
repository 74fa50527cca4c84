-- A coarse index of ended runs by time. It has one entry for many rows, so it costs a run almost nothing.

drop index rota.history_ended;
create index history_ended on rota.history using brin (ended_at) with (pages_per_range = 32, autosummarize = on);
