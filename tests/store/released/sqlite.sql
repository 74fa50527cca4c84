-- The output of `rota migrate --sql` of 89a4c09 for sqlite://, with other line breaks.

CREATE TABLE rota_access (
  id VARCHAR(36) NOT NULL, username VARCHAR(255) NOT NULL, action TEXT NOT NULL, handler VARCHAR(255), queue VARCHAR(110), tenant VARCHAR(110), PRIMARY KEY (id)
);

CREATE TABLE rota_event (
  number BIGINT NOT NULL, type TEXT NOT NULL, at TEXT NOT NULL, queue VARCHAR(110) NOT NULL, job_id VARCHAR(36), scheduled_for VARCHAR(27), name VARCHAR(110), handler VARCHAR(255), tenant VARCHAR(110), attempts INTEGER, reason TEXT, PRIMARY KEY (number)
);

CREATE TABLE rota_expected (
  job_id VARCHAR(36) NOT NULL, expect DOUBLE NOT NULL, since VARCHAR(27) NOT NULL, overdue_at VARCHAR(27), PRIMARY KEY (job_id)
);

CREATE TABLE rota_handler (
  name VARCHAR(110) NOT NULL, app VARCHAR(110) NOT NULL, queue VARCHAR(110) NOT NULL, args_schema TEXT NOT NULL, options TEXT NOT NULL, seen_at VARCHAR(27) NOT NULL, PRIMARY KEY (name, app)
);

CREATE TABLE rota_job (
  id VARCHAR(36) NOT NULL, queue VARCHAR(110) NOT NULL, handler VARCHAR(255) NOT NULL, args TEXT NOT NULL, scheduled_for VARCHAR(27) NOT NULL, next_run_at VARCHAR(27) NOT NULL, created_at VARCHAR(27) NOT NULL, recurring BOOLEAN NOT NULL, paused BOOLEAN NOT NULL, held BOOLEAN NOT NULL, version INTEGER NOT NULL, tenant VARCHAR(110), submitter TEXT, policy TEXT, schedule TEXT, name VARCHAR(110), request TEXT, runs_left INTEGER, missed INTEGER, zone_data TEXT, ahead TEXT, paused_by TEXT, paused_reason TEXT, paused_at VARCHAR(27), changes TEXT, PRIMARY KEY (id), CONSTRAINT rota_job_name UNIQUE (name)
);

CREATE TABLE rota_key (
  id VARCHAR(36) NOT NULL, job_id VARCHAR(36) NOT NULL, request TEXT NOT NULL, until VARCHAR(27) NOT NULL, PRIMARY KEY (id)
);

CREATE TABLE rota_limit (
  name VARCHAR(110) NOT NULL, rules TEXT NOT NULL, PRIMARY KEY (name)
);

CREATE TABLE rota_member (
  id INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT, kind TEXT NOT NULL, state VARCHAR(20) NOT NULL, host TEXT NOT NULL, pid INTEGER NOT NULL, lease_s FLOAT NOT NULL, started_at VARCHAR(27) NOT NULL, beat_at VARCHAR(27) NOT NULL, watermark BIGINT NOT NULL, stats TEXT NOT NULL, version VARCHAR(100) NOT NULL, ended_at VARCHAR(27)
);

CREATE TABLE rota_number (
  name VARCHAR(110) NOT NULL, last BIGINT NOT NULL, PRIMARY KEY (name)
);

CREATE TABLE rota_queue (
  name VARCHAR(110) NOT NULL, paused BOOLEAN NOT NULL, cap INTEGER NOT NULL, paused_by TEXT, paused_reason TEXT, paused_at VARCHAR(27), PRIMARY KEY (name)
);

CREATE TABLE rota_run (
  job_id VARCHAR(36) NOT NULL, scheduled_for VARCHAR(27) NOT NULL, state VARCHAR(20) NOT NULL, queue VARCHAR(110) NOT NULL, handler VARCHAR(255) NOT NULL, args TEXT NOT NULL, due_at VARCHAR(27) NOT NULL, catchup BOOLEAN NOT NULL, dispatch BIGINT NOT NULL, audits INTEGER NOT NULL, attempt INTEGER NOT NULL, losses INTEGER NOT NULL, cancel_requested BOOLEAN NOT NULL, tenant VARCHAR(110), submitter TEXT, policy TEXT, claimed_at VARCHAR(27), dispatched_at VARCHAR(27), expires_at VARCHAR(27), missed INTEGER, scheduler BIGINT, ready_at VARCHAR(27), unknown_since VARCHAR(27), fence BIGINT, owner BIGINT, begun_at VARCHAR(27), retry_at VARCHAR(27), cancel_reason TEXT, checkpoint TEXT, progress TEXT, errors TEXT, lineage TEXT, ended_at VARCHAR(27), reason TEXT, result TEXT, limits VARCHAR(640), PRIMARY KEY (job_id, scheduled_for)
);

CREATE TABLE rota_served (
  queue VARCHAR(110) NOT NULL, app VARCHAR(110) NOT NULL, seen_at VARCHAR(27) NOT NULL, PRIMARY KEY (queue, app)
);

CREATE TABLE rota_store (
  id VARCHAR(36) NOT NULL, version INTEGER NOT NULL, swept_at VARCHAR(27), scanned_at VARCHAR(27), kept_at VARCHAR(27), keep_s FLOAT, PRIMARY KEY (id)
);

CREATE INDEX rota_job_due ON rota_job (queue, recurring, paused, held, next_run_at);

CREATE INDEX rota_key_until ON rota_key (until);

CREATE INDEX rota_run_state ON rota_run (state, ended_at);

CREATE INDEX rota_run_held ON rota_run (state, limits, due_at);

CREATE INDEX rota_run_ready ON rota_run (queue, ready_at);

CREATE INDEX rota_run_ended ON rota_run (ended_at);

INSERT INTO rota_number (name, last) VALUES ('number', 0);

INSERT INTO rota_store (id, version) VALUES ('f9367cae-e099-4c0d-ad4e-5287ab2db457', 2);
