-- Records the cost of the latest start under each rate.

alter table rota.latest_start add column cost float8 not null default 1;
