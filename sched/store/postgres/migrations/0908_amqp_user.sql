-- Says whose rights these are. Clients before 0.8 use the former name, so they now fail before they store a right.

alter table rota.access rename column username to amqp_user;
