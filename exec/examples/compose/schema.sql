CREATE TABLE account (balance bigint NOT NULL);
INSERT INTO account VALUES (0);
CREATE TABLE deposits (id text PRIMARY KEY, amount bigint NOT NULL, is_credited boolean NOT NULL DEFAULT false);
