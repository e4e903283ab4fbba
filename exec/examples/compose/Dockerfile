ARG BASE=debian:trixie-slim

FROM $BASE AS db
RUN apt-get update && apt-get install -y --no-install-recommends postgresql-17 \
  && rm -r /var/lib/apt/lists/* /var/lib/postgresql/17
ENV PATH=/usr/lib/postgresql/17/bin:$PATH PGDATA=/var/lib/postgresql/data
USER postgres
COPY schema.sql /
# A new volume starts with the image's files, so no simulated run has to repeat `initdb`.
RUN initdb --auth trust --no-locale --encoding UTF8 --wal-segsize 1 \
  && echo 'host all all all trust' >> $PGDATA/pg_hba.conf \
  && postgres --single -j postgres < /schema.sql
STOPSIGNAL SIGINT
# A power cut can leave an empty lock file, with which PostgreSQL does not start.
CMD ["sh", "-c", "rm -f $PGDATA/postmaster.pid && exec postgres -h '*' -k ''"]

FROM $BASE AS app
RUN apt-get update && apt-get install -y --no-install-recommends python3 python3-psycopg2 \
  && rm -r /var/lib/apt/lists/*
WORKDIR /app
COPY web.py worker.py ./
USER nobody
