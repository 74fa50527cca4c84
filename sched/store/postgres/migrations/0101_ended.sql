-- An index of ended members. Each sweep looks for the latest ones, and autoscaling leaves thousands of older ones.

create index member_ended on rota.member (ended_at) where state <> 'live';
