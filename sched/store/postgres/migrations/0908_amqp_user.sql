-- Says whose rights these are. Clients before 0.8 use the former name, so they now fail before they store a right.

alter table rota.access rename column username to amqp_user;
alter table rota.access_once rename column username to amqp_user;  -- an index has its own names
