-- One request, for `pgbench -n -M prepared -T 4 -c 64 -f requests.sql`. It needs these tables:
--   create table seen (id bigint primary key); create table balances (account int primary key, cents bigint);
\set id random(1, 9000000000000000000)
with first as (insert into seen values (:id) on conflict do nothing returning 1 as cents)
insert into balances select :client_id, cents from first
on conflict (account) do update set cents = balances.cents + excluded.cents returning cents;
