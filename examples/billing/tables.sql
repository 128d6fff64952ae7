create table customers (
    id text primary key,
    plan text not null,
    zone text not null,
    anchor timestamp not null,
    every interval not null,
    -- The starts of the billing periods, in the customer's time zone.
    bounds timestamptz[] not null
);
create function bounds() returns trigger language plpgsql as $$ begin
    new.bounds = array(select (new.anchor + n * new.every) at time zone new.zone from generate_series(0, 120) n);
    return new;
end $$;
create trigger bounds before insert or update on customers for each row execute function bounds();

create table meters (
    slug text primary key,
    event_type text not null,
    field text not null,
    aggregation text not null check (aggregation in ('sum', 'count', 'max', 'unique'))
);
create table prices (plan text, meter text, unit_price numeric not null, quota numeric, primary key (plan, meter));

create table invoice_lines (
    customer text,
    period timestamptz,
    meter text,
    revision int,
    quantity numeric not null,
    unit_price numeric not null,
    amount numeric(12, 2) not null,
    primary key (customer, period, meter, revision)
);
create table malformed (origin text, reason text);
