create table if not exists visits (id serial);
