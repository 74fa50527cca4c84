-- Lets a step name its asyncio task.

alter table rota.step add column tasks text;
