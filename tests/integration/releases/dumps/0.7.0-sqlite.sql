BEGIN TRANSACTION;
CREATE TABLE rota_access (
	id VARCHAR(36) NOT NULL, 
	username VARCHAR(255) NOT NULL, 
	action TEXT NOT NULL, 
	handler VARCHAR(255), 
	queue VARCHAR(110), 
	tenant VARCHAR(110), 
	PRIMARY KEY (id)
);
INSERT INTO "rota_access" VALUES('277825e5a6aed6cf14e59df6be2a71cd47c5','*','submit',NULL,NULL,'');
CREATE TABLE rota_applied_schedule (
	id VARCHAR(36) NOT NULL, 
	memories TEXT NOT NULL, 
	PRIMARY KEY (id)
);
CREATE TABLE rota_event (
	number BIGINT NOT NULL, 
	type TEXT NOT NULL, 
	at TEXT NOT NULL, 
	queue VARCHAR(110) NOT NULL, 
	job_id VARCHAR(36), 
	scheduled_for VARCHAR(27), 
	name VARCHAR(110), 
	handler VARCHAR(255), 
	tenant VARCHAR(110), 
	attempts INTEGER, 
	reason TEXT, 
	PRIMARY KEY (number)
);
INSERT INTO "rota_event" VALUES(17,'run.dead','2027-01-08T15:55:20.969684Z','dumped','01a2f602-fdcc-7168-8cf8-8fa3298fd4f0','2027-01-08T15:55:20.910063Z',NULL,'fails',NULL,1,'not yet');
CREATE TABLE rota_expected (
	job_id VARCHAR(36) NOT NULL, 
	expect DOUBLE NOT NULL, 
	since VARCHAR(27) NOT NULL, 
	overdue_at VARCHAR(27), 
	PRIMARY KEY (job_id)
);
CREATE TABLE rota_former_key (
	job_id VARCHAR(36) NOT NULL, 
	id VARCHAR(36) NOT NULL, 
	request TEXT NOT NULL, 
	PRIMARY KEY (job_id)
);
CREATE TABLE rota_former_name (
	id VARCHAR(36) NOT NULL, 
	job_id VARCHAR(36) NOT NULL, 
	until VARCHAR(27) NOT NULL, 
	PRIMARY KEY (id)
);
CREATE TABLE rota_handler (
	name VARCHAR(110) NOT NULL, 
	app VARCHAR(110) NOT NULL, 
	queue VARCHAR(110) NOT NULL, 
	args_schema TEXT NOT NULL, 
	options TEXT NOT NULL, 
	seen_at VARCHAR(27) NOT NULL, 
	declarations TEXT, 
	PRIMARY KEY (name, app)
);
INSERT INTO "rota_handler" VALUES('echo','dumped','dumped','{"type": "object", "properties": {"value": {"type": "string"}}, "required": ["value"], "additionalProperties": false}','{"retry": {"attempts": 5, "base": 2.0, "cap": 3600.0}}','2027-01-08T15:55:17.948073Z','[{"limit": null, "since": "2027-01-08T15:55:17.919765Z", "members": [2], "on_dead": null}]');
INSERT INTO "rota_handler" VALUES('fails','dumped','dumped','{"type": "object", "properties": {}, "required": [], "additionalProperties": false}','{"retry": {"attempts": 5, "base": 2.0, "cap": 3600.0}}','2027-01-08T15:55:17.948073Z','[{"limit": null, "since": "2027-01-08T15:55:17.919765Z", "members": [2], "on_dead": null}]');
INSERT INTO "rota_handler" VALUES('retries','dumped','dumped','{"type": "object", "properties": {}, "required": [], "additionalProperties": false}','{"retry": {"attempts": 5, "base": 2.0, "cap": 3600.0}}','2027-01-08T15:55:17.948073Z','[{"limit": null, "since": "2027-01-08T15:55:17.919765Z", "members": [2], "on_dead": null}]');
INSERT INTO "rota_handler" VALUES('hangs','dumped','dumped','{"type": "object", "properties": {}, "required": [], "additionalProperties": false}','{"retry": {"attempts": 5, "base": 2.0, "cap": 3600.0}}','2027-01-08T15:55:17.948073Z','[{"limit": null, "since": "2027-01-08T15:55:17.919765Z", "members": [2], "on_dead": null}]');
INSERT INTO "rota_handler" VALUES('gathers','dumped','dumped','{"type": "object", "properties": {}, "required": [], "additionalProperties": false}','{"retry": {"attempts": 5, "base": 2.0, "cap": 3600.0}}','2027-01-08T15:55:17.948073Z','[{"limit": null, "since": "2027-01-08T15:55:17.919765Z", "members": [2], "on_dead": null}]');
INSERT INTO "rota_handler" VALUES('waits','dumped','dumped','{"type": "object", "properties": {}, "required": [], "additionalProperties": false}','{"retry": {"attempts": 5, "base": 2.0, "cap": 3600.0}}','2027-01-08T15:55:17.948073Z','[{"limit": null, "since": "2027-01-08T15:55:17.919765Z", "members": [2], "on_dead": null}]');
CREATE TABLE rota_job (
	id VARCHAR(36) NOT NULL, 
	queue VARCHAR(110) NOT NULL, 
	handler VARCHAR(255) NOT NULL, 
	args TEXT NOT NULL, 
	scheduled_for VARCHAR(27) NOT NULL, 
	next_run_at VARCHAR(27) NOT NULL, 
	created_at VARCHAR(27) NOT NULL, 
	recurring BOOLEAN NOT NULL, 
	paused BOOLEAN NOT NULL, 
	held BOOLEAN NOT NULL, 
	version INTEGER NOT NULL, 
	tenant VARCHAR(110), 
	submitter TEXT, 
	policy TEXT, 
	order_key VARCHAR(200), 
	app VARCHAR(110), 
	predecessor VARCHAR(36), 
	reported_death TEXT, 
	reported_handler VARCHAR(255), 
	schedule TEXT, 
	name VARCHAR(110), 
	request TEXT, 
	runs_left INTEGER, 
	zone_data TEXT, 
	ahead TEXT, 
	paused_by TEXT, 
	paused_reason TEXT, 
	paused_at VARCHAR(27), 
	members_paused BOOLEAN, 
	changes TEXT, 
	needs VARCHAR(20), 
	missed INTEGER, 
	PRIMARY KEY (id), 
	CONSTRAINT rota_job_name UNIQUE (name), 
	CONSTRAINT rota_job_waits_for_others CHECK (needs is null or next_run_at = '9999-12-30T00:00:00.000000Z')
);
INSERT INTO "rota_job" VALUES('01a2f602-fc55-7162-ab2c-e104bf9a0657','dumped','echo','{"value":"Zoë 日本 ''\\ %s"}','2090-03-01T00:00:00.000000Z','2090-03-01T00:00:00.000000Z','2027-01-08T15:55:20.533592Z',0,0,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_job" VALUES('01a2f602-fc60-7163-be42-4cb99c4ed9e4','dumped','echo','{"value":"paused"}','2090-03-01T00:00:00.000000Z','2090-03-01T00:00:00.000000Z','2027-01-08T15:55:20.547200Z',0,1,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'ada@laptop','wait','2027-01-08T15:55:20.569220Z',NULL,'[{"id": "01a2f602-fc72-7164-a94d-5680b51e1d7d", "did": "paused", "by": "ada@laptop", "reason": "wait", "at": "2027-01-08T15:55:20.565376Z", "version": 1}]',NULL,NULL);
INSERT INTO "rota_job" VALUES('01a2f602-fcd4-7165-9b19-b54d3d79c1c7','dumped','echo','{"value":"nightly"}','2028-02-29T01:30:00.000000Z','2028-02-29T01:30:00.000000Z','2027-01-08T15:55:20.661414Z',1,0,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'{"cron": "30 2 29 2 *", "tz": "Europe/Paris"}','nightly','0be1173fdadc64538f0ec38246179d7e9a460a0b089fa1f4a8b66bb0872a4f15',NULL,'2026f 3600',NULL,NULL,NULL,NULL,NULL,NULL,NULL,0);
INSERT INTO "rota_job" VALUES('01a2f602-fcdc-7166-ac73-8ff0ff662046','dumped','gathers','{}','2027-01-08T15:55:20.670091Z','9999-12-30T00:00:00.000000Z','2027-01-08T15:55:20.670091Z',0,0,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'success',NULL);
INSERT INTO "rota_job" VALUES('01a2f602-fe4f-7169-ab2f-3896d7b8938c','dumped','echo','{"value":"second"}','2027-01-08T15:55:21.040247Z','9999-12-29T00:00:00.000000Z','2027-01-08T15:55:21.040247Z',0,0,0,1,NULL,NULL,NULL,'line',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
CREATE TABLE rota_job_end (
	id INTEGER NOT NULL, 
	job_id VARCHAR(36) NOT NULL, 
	PRIMARY KEY (id)
);
CREATE TABLE rota_key (
	id VARCHAR(36) NOT NULL, 
	job_id VARCHAR(36) NOT NULL, 
	request TEXT NOT NULL, 
	until VARCHAR(27) NOT NULL, 
	PRIMARY KEY (id)
);
INSERT INTO "rota_key" VALUES('a1af030231ca2fd20ecf30c5294baf8f6932','01a2f602-f539-7ca1-9bab-fe08bc9b2f0a','79841a3980c305906cf305367f570f0119f3211bcffe67e25018a85c962c15de','2027-01-15T15:55:18.714402Z');
INSERT INTO "rota_key" VALUES('e5531feff771f9f58e7fc8e39326cc39795e','01a2f602-f92d-715d-861c-67d9390160a4','39c8f6f093a669237e81b6884d890ed394623e42dec4e181c9e92b2973168f3f','2027-01-15T15:55:19.733662Z');
INSERT INTO "rota_key" VALUES('bca0257985b642ef3f4623cc55471bc772cb','01a2f602-f9ed-715e-88ba-954c0f89c5b8','6493ce22be70e3495e7384b2bceda79b557efbba38e8292e819e184bff9ad367','2027-01-15T15:55:19.918121Z');
INSERT INTO "rota_key" VALUES('1860b116369919f5d922f9ff544399f86405','01a2f602-fae2-715f-9079-e3ebb83364ec','aac5c1471ed160abbfb14d315b3ce46947f7fa224605b4ef4fe4c696bffbf30c','2027-01-15T15:55:20.162589Z');
INSERT INTO "rota_key" VALUES('b1ded297fb32ca559f57544bc21488cc3ee0','01a2f602-fb5b-7160-9ce4-dbb1e78cbf4c','bdcaeff0681fca19fc8454ed15d8686b66eb39c575cdcdb34963e1e93d378bae','2027-01-15T15:55:20.283827Z');
INSERT INTO "rota_key" VALUES('3f178d0c63f2df8630446b5290b9631b1b3f','01a2f602-fbd7-7161-b565-3e85ce9bf3f7','622b658a2d491ab54f7fe2743ce9014b91ae16895fe8aa570bb373919c90ed5b','2027-01-15T15:55:20.408226Z');
INSERT INTO "rota_key" VALUES('01a5c7e7b5e7cc9cb38c10d4edf4a5dff844','01a2f602-fc55-7162-ab2c-e104bf9a0657','853145b9511e8292cb91c0bdacb08b2fe39052e4f0cc0a215390f8d489ef4032','2027-01-15T15:55:20.533592Z');
INSERT INTO "rota_key" VALUES('894b8bc017d083a9afbcd5325849ec68f379','01a2f602-fc60-7163-be42-4cb99c4ed9e4','a1d9d65869ff8ec3a16c3a3cc46af336064d9033a0ac1e734fd3ef425a15b3cf','2027-01-15T15:55:20.547200Z');
INSERT INTO "rota_key" VALUES('81ff3b0fd807faca8632f9dbef743f75e0dc','01a2f602-fcdc-7166-ac73-8ff0ff662046','49368d43ddddc6651b8a8c564cd149a9fda0ffca55d29f1975f9d40289c2cd95','2027-01-15T15:55:20.670091Z');
INSERT INTO "rota_key" VALUES('3cd17d61d5492020e7c55aac6aa618e36ffa','01a2f602-fce4-7167-8ad4-be86362e20a5','fe80d11d215bf2347b08e1f1799992dab1dd40e5a0e8fafc8493a8deb9b962dc','2027-01-15T15:55:20.676746Z');
INSERT INTO "rota_key" VALUES('fe5a331faa7d3f7ca382eabe074e235ec635','01a2f602-fdcc-7168-8cf8-8fa3298fd4f0','2b0b3db182d88604258cea60bbd162365da6137d38d6bd80afcc01d7432ed746','2027-01-15T15:55:20.910063Z');
INSERT INTO "rota_key" VALUES('4aaaabd5c3d8d1ecc2aac29aee4bb0c3469a','01a2f602-fe4f-7169-ab2f-3896d7b8938c','2b8117716b1533fda9c7e38ea0241f7f3acfbfe49495e1dace9e0525627166f9','2027-01-15T15:55:21.040247Z');
CREATE TABLE rota_key_runner (
	id VARCHAR(36) NOT NULL, 
	job_id VARCHAR(36) NOT NULL, 
	PRIMARY KEY (id)
);
CREATE TABLE rota_latest_start (
	scope VARCHAR(36) NOT NULL, 
	began DOUBLE NOT NULL, 
	matters DOUBLE NOT NULL, 
	cost DOUBLE, 
	PRIMARY KEY (scope)
);
CREATE TABLE rota_limit (
	name VARCHAR(110) NOT NULL, 
	rules TEXT NOT NULL, 
	PRIMARY KEY (name)
);
CREATE TABLE rota_mailbox_binding (
	id VARCHAR(36) NOT NULL, 
	lease VARCHAR(36) NOT NULL, 
	exchange VARCHAR(36) NOT NULL, 
	routing_key TEXT NOT NULL, 
	PRIMARY KEY (id)
);
CREATE TABLE rota_mailbox_lease (
	id VARCHAR(36) NOT NULL, 
	lease VARCHAR(36) NOT NULL, 
	until VARCHAR(27) NOT NULL, 
	name TEXT NOT NULL, 
	PRIMARY KEY (id)
);
CREATE TABLE rota_mailbox_letter (
	id INTEGER NOT NULL, 
	lease VARCHAR(36) NOT NULL, 
	until VARCHAR(27) NOT NULL, 
	body TEXT NOT NULL, 
	PRIMARY KEY (id)
);
CREATE TABLE rota_member (
	id INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT, 
	kind TEXT NOT NULL, 
	state VARCHAR(20) NOT NULL, 
	host TEXT NOT NULL, 
	pid INTEGER NOT NULL, 
	lease_s FLOAT NOT NULL, 
	started_at VARCHAR(27) NOT NULL, 
	beat_at VARCHAR(27) NOT NULL, 
	watermark BIGINT NOT NULL, 
	stats TEXT NOT NULL, 
	version VARCHAR(100) NOT NULL, 
	ended_at VARCHAR(27), 
	trends TEXT
);
INSERT INTO "rota_member" VALUES(1,'scheduler','live','host',8717,15.0,'2027-01-08T15:55:17.581302Z','2027-01-08T15:55:18.107264Z',0,'{"day": "2027-01-08", "ended": {}, "superseded": {}, "republished": {}, "lag": {"schedule": {}, "queue": {}, "start": {}, "run": {}}, "minutes": {}, "highest": 0, "broker": {"name": "RabbitMQ (vhost ''rota_test_008928ed0463'')", "process": "process 8717 on host", "key": "837b079410c23911", "id": "4793ebbe", "rank": 1, "read": 0}, "zones": "2026f", "degraded": [], "causes": {}, "queues": {}, "connections": 6, "parked": 0, "unconfirmed": 0}','0.7.0',NULL,NULL);
INSERT INTO "rota_member" VALUES(2,'worker','live','host',8718,15.0,'2027-01-08T15:55:17.910878Z','2027-01-08T15:55:18.450535Z',0,'{"day": "2027-01-08", "ended": {}, "superseded": {}, "republished": {}, "lag": {"schedule": {}, "queue": {}, "start": {}, "run": {}}, "minutes": {}, "highest": 0, "broker": {"name": "RabbitMQ (vhost ''rota_test_008928ed0463'')", "process": "process 8718 on host", "key": "2845c18ba21cc329", "id": "4793ebbe", "rank": 1, "read": 0}, "zones": "2026f", "degraded": [], "causes": {}, "running": 0, "run_s": {}, "connections": 4, "held": 0, "serves": ["dumped"]}','0.7.0',NULL,'{"app": "dumped"}');
CREATE TABLE rota_migration (
	version_num VARCHAR(32) NOT NULL, 
	PRIMARY KEY (version_num)
);
INSERT INTO "rota_migration" VALUES('0021');
CREATE TABLE rota_need (
	waiter VARCHAR(36) NOT NULL, 
	place INTEGER NOT NULL, 
	member VARCHAR(36) NOT NULL, 
	regardless BOOLEAN NOT NULL, 
	outcome VARCHAR(20), 
	reason TEXT, 
	result TEXT, 
	checked_at VARCHAR(27), 
	own BOOLEAN, 
	leaf BOOLEAN, 
	PRIMARY KEY (waiter, place, member)
);
INSERT INTO "rota_need" VALUES('01a2f602-fcdc-7166-ac73-8ff0ff662046',0,'01a2f602-f92d-715d-861c-67d9390160a4',0,'succeeded',NULL,'"Zoë 日本 ''\\ %s"','2027-01-08T15:55:20.674300Z',0,0);
INSERT INTO "rota_need" VALUES('01a2f602-fcdc-7166-ac73-8ff0ff662046',1,'01a2f602-f9ed-715e-88ba-954c0f89c5b8',0,NULL,NULL,NULL,NULL,0,0);
CREATE TABLE rota_number (
	name VARCHAR(110) NOT NULL, 
	last BIGINT NOT NULL, 
	PRIMARY KEY (name)
);
INSERT INTO "rota_number" VALUES('number',17);
CREATE TABLE rota_order_line (
	order_key VARCHAR(200) NOT NULL, 
	last BIGINT NOT NULL, 
	PRIMARY KEY (order_key)
);
INSERT INTO "rota_order_line" VALUES('line',2000000);
CREATE TABLE rota_order_note (
	id INTEGER NOT NULL, 
	order_key VARCHAR(200) NOT NULL, 
	PRIMARY KEY (id)
);
CREATE TABLE rota_order_place (
	job_id VARCHAR(36) NOT NULL, 
	order_key VARCHAR(200) NOT NULL, 
	position BIGINT NOT NULL, 
	release_on_dead BOOLEAN NOT NULL, 
	died BOOLEAN NOT NULL, 
	PRIMARY KEY (job_id)
);
INSERT INTO "rota_order_place" VALUES('01a2f602-fdcc-7168-8cf8-8fa3298fd4f0','line',1000000,0,1);
INSERT INTO "rota_order_place" VALUES('01a2f602-fe4f-7169-ab2f-3896d7b8938c','line',2000000,0,0);
CREATE TABLE rota_queue (
	name VARCHAR(110) NOT NULL, 
	paused BOOLEAN NOT NULL, 
	cap INTEGER NOT NULL, 
	paused_by TEXT, 
	paused_reason TEXT, 
	paused_at VARCHAR(27), 
	PRIMARY KEY (name)
);
INSERT INTO "rota_queue" VALUES('dumped',0,20000,NULL,NULL,NULL);
INSERT INTO "rota_queue" VALUES('idle',0,20000,NULL,NULL,NULL);
CREATE TABLE rota_recipient (
	id VARCHAR(36) NOT NULL, 
	job_id VARCHAR(36) NOT NULL, 
	reply_to TEXT NOT NULL, 
	sender_key TEXT NOT NULL, 
	pause_s FLOAT NOT NULL, 
	due_at VARCHAR(27) NOT NULL, 
	correlation_id TEXT, 
	notified TEXT, 
	PRIMARY KEY (id)
);
CREATE TABLE rota_regating (
	name VARCHAR(110) NOT NULL, 
	again BOOLEAN NOT NULL, 
	after_job VARCHAR(36), 
	after_tick VARCHAR(27), 
	PRIMARY KEY (name)
);
CREATE TABLE rota_replaced_job (
	job_id VARCHAR(36) NOT NULL, 
	replacement VARCHAR(36) NOT NULL, 
	PRIMARY KEY (job_id)
);
CREATE TABLE rota_run (
	job_id VARCHAR(36) NOT NULL, 
	scheduled_for VARCHAR(27) NOT NULL, 
	state VARCHAR(20) NOT NULL, 
	queue VARCHAR(110) NOT NULL, 
	handler VARCHAR(255) NOT NULL, 
	args TEXT NOT NULL, 
	due_at VARCHAR(27) NOT NULL, 
	catchup BOOLEAN NOT NULL, 
	dispatch BIGINT NOT NULL, 
	audits INTEGER NOT NULL, 
	attempt INTEGER NOT NULL, 
	losses INTEGER NOT NULL, 
	cancel_requested BOOLEAN NOT NULL, 
	goes_on BOOLEAN NOT NULL, 
	tenant VARCHAR(110), 
	submitter TEXT, 
	policy TEXT, 
	claimed_at VARCHAR(27), 
	dispatched_at VARCHAR(27), 
	expires_at VARCHAR(27), 
	missed INTEGER, 
	scheduler BIGINT, 
	ready_at VARCHAR(27), 
	unknown_since VARCHAR(27), 
	fence BIGINT, 
	owner BIGINT, 
	begun_at VARCHAR(27), 
	retry_at VARCHAR(27), 
	cancel_reason TEXT, 
	checkpoint TEXT, 
	progress TEXT, 
	errors TEXT, 
	lineage TEXT, 
	ended_at VARCHAR(27), 
	reason TEXT, 
	result TEXT, 
	limits VARCHAR(640), 
	backfill TEXT, 
	paused_by TEXT, 
	paused_reason TEXT, 
	paused_at VARCHAR(27), 
	app VARCHAR(110), 
	predecessor VARCHAR(36), 
	reported_death TEXT, 
	reported_handler VARCHAR(255), 
	order_key VARCHAR(200), 
	PRIMARY KEY (job_id, scheduled_for)
);
INSERT INTO "rota_run" VALUES('01a2f602-f539-7ca1-9bab-fe08bc9b2f0a','2027-01-08T15:55:18.714402Z','succeeded','dumped','echo','{"value":"first"}','2027-01-08T15:55:18.714402Z',0,1,0,1,0,0,0,NULL,NULL,NULL,'2027-01-08T15:55:18.775078Z','2027-01-08T15:55:18.775078Z',NULL,0,1,NULL,NULL,2,2,'2027-01-08T15:55:18.809576Z',NULL,NULL,NULL,NULL,NULL,NULL,'2027-01-08T15:55:18.816957Z',NULL,'"first"',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_run" VALUES('01a2f602-f92d-715d-861c-67d9390160a4','2027-01-08T15:55:19.733662Z','succeeded','dumped','echo','{"value":"Zoë 日本 ''\\ %s"}','2027-01-08T15:55:19.733662Z',0,3,0,1,0,0,0,NULL,NULL,NULL,'2027-01-08T15:55:19.801215Z','2027-01-08T15:55:19.801215Z',NULL,0,1,NULL,NULL,4,2,'2027-01-08T15:55:19.808706Z',NULL,NULL,NULL,NULL,NULL,NULL,'2027-01-08T15:55:19.815592Z',NULL,'"Zoë 日本 ''\\ %s"',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_run" VALUES('01a2f602-f9ed-715e-88ba-954c0f89c5b8','2027-01-08T15:55:19.918121Z','dead','dumped','fails','{}','2027-01-08T15:55:19.918121Z',0,5,0,1,0,0,0,'acme',NULL,NULL,'2027-01-08T15:55:20.010722Z','2027-01-08T15:55:20.010722Z',NULL,0,1,NULL,NULL,6,2,'2027-01-08T15:55:20.017385Z',NULL,NULL,NULL,NULL,'[{"attempt": 1, "type": "NoRetry", "message": "not yet", "traceback": "Traceback (most recent call last):\n  File \"/srv/app/dumped_app.py\", line 24, in fails\n    raise rota.NoRetry(\"not yet\")\nrota.sched.handlers.exceptions.NoRetry: not yet\n", "at": "2027-01-08T15:55:20.053812Z"}]',NULL,'2027-01-08T15:55:20.053812Z','not yet',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_run" VALUES('01a2f602-fae2-715f-9079-e3ebb83364ec','2027-01-08T15:55:20.162589Z','retrying','dumped','retries','{}','2027-01-08T15:55:20.162589Z',0,0,0,1,0,0,0,NULL,NULL,NULL,'2027-01-08T15:55:20.223401Z','2027-01-08T15:55:20.223401Z',NULL,0,1,'2027-01-11T15:55:20.253400Z',NULL,NULL,NULL,'2027-01-08T15:55:20.233037Z','2027-01-11T15:55:20.253400Z',NULL,'3',NULL,'[{"attempt": 1, "type": "RetryAfter", "message": "failed, next attempt in 3d", "traceback": "Traceback (most recent call last):\n  File \"/srv/app/dumped_app.py\", line 32, in retries\n    raise rota.RetryAfter(3 * 86_400)\nrota.sched.handlers.exceptions.RetryAfter: failed, next attempt in 3d\n", "at": "2027-01-08T15:55:20.253400Z"}]',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_run" VALUES('01a2f602-fb5b-7160-9ce4-dbb1e78cbf4c','2027-01-08T15:55:20.283827Z','running','dumped','hangs','{}','2027-01-08T15:55:20.283827Z',0,10,0,1,0,0,0,NULL,NULL,NULL,'2027-01-08T15:55:20.332453Z','2027-01-08T15:55:20.332453Z',NULL,0,1,NULL,NULL,11,2,'2027-01-08T15:55:20.342606Z',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_run" VALUES('01a2f602-fbd7-7161-b565-3e85ce9bf3f7','2027-01-08T15:55:20.408226Z','waiting','idle','echo','{"value":"queued"}','2027-01-08T15:55:20.408226Z',0,12,0,0,0,0,0,NULL,NULL,NULL,'2027-01-08T15:55:20.442406Z','2027-01-08T15:55:20.442406Z',NULL,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_run" VALUES('01a2f602-fce4-7167-8ad4-be86362e20a5','2027-01-08T15:55:20.676746Z','retrying','dumped','waits','{}','9999-12-01T00:00:00.000000Z',0,0,0,0,0,0,0,NULL,NULL,NULL,'9999-12-01T00:00:00.000000Z','2027-01-08T15:55:20.752992Z',NULL,0,1,'9999-12-01T00:00:00.000000Z',NULL,NULL,NULL,'2027-01-08T15:55:20.762191Z','9999-12-01T00:00:00.000000Z',NULL,NULL,NULL,'[{"attempt": 1, "type": "Sleep", "message": "its handler waits for signal ''go''", "interruption": true, "at": "2027-01-08T15:55:20.812749Z"}]',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_run" VALUES('01a2f602-fdcc-7168-8cf8-8fa3298fd4f0','2027-01-08T15:55:20.910063Z','dead','dumped','fails','{}','2027-01-08T15:55:20.954019Z',0,15,0,1,0,0,0,NULL,NULL,NULL,'2027-01-08T15:55:20.954019Z','2027-01-08T15:55:20.954019Z',NULL,0,1,NULL,NULL,16,2,'2027-01-08T15:55:20.965404Z',NULL,NULL,NULL,NULL,'[{"attempt": 1, "type": "NoRetry", "message": "not yet", "traceback": "Traceback (most recent call last):\n  File \"/srv/app/dumped_app.py\", line 24, in fails\n    raise rota.NoRetry(\"not yet\")\nrota.sched.handlers.exceptions.NoRetry: not yet\n", "at": "2027-01-08T15:55:20.969684Z"}]',NULL,'2027-01-08T15:55:20.969684Z','not yet',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'line');
CREATE TABLE rota_run_checkpoint (
	job_id VARCHAR(36) NOT NULL, 
	scheduled_for VARCHAR(27) NOT NULL, 
	value TEXT NOT NULL, 
	PRIMARY KEY (job_id, scheduled_for)
);
INSERT INTO "rota_run_checkpoint" VALUES('01a2f602-fae2-715f-9079-e3ebb83364ec','2027-01-08T15:55:20.162589Z','3');
CREATE TABLE rota_run_start (
	job_id VARCHAR(36) NOT NULL, 
	scheduled_for VARCHAR(27) NOT NULL, 
	attempt INTEGER NOT NULL, 
	PRIMARY KEY (job_id, scheduled_for)
);
CREATE TABLE rota_served (
	queue VARCHAR(110) NOT NULL, 
	app VARCHAR(110) NOT NULL, 
	seen_at VARCHAR(27) NOT NULL, 
	PRIMARY KEY (queue, app)
);
INSERT INTO "rota_served" VALUES('dumped','dumped','2027-01-08T15:55:17.948073Z');
CREATE TABLE rota_signal (
	job_id VARCHAR(36) NOT NULL, 
	signal_key VARCHAR(200) NOT NULL, 
	signal_name VARCHAR(200) NOT NULL, 
	value TEXT NOT NULL, 
	sent_at VARCHAR(27) NOT NULL, 
	sent_by TEXT NOT NULL, 
	checked_at VARCHAR(27) NOT NULL, 
	scheduled_for VARCHAR(27), 
	taken_by VARCHAR(200), 
	start TEXT, 
	follows BOOLEAN, 
	founder BOOLEAN, 
	PRIMARY KEY (job_id, signal_key)
);
CREATE TABLE rota_step (
	job_id VARCHAR(36) NOT NULL, 
	scheduled_for VARCHAR(27) NOT NULL, 
	step_name VARCHAR(200) NOT NULL, 
	number BIGINT NOT NULL, 
	begun_at VARCHAR(27) NOT NULL, 
	checked_at VARCHAR(27) NOT NULL, 
	ended_at VARCHAR(27), 
	result TEXT, 
	until VARCHAR(27), 
	signals TEXT, 
	signal_name VARCHAR(200), 
	turn BIGINT, 
	after_turn BIGINT, 
	call_of VARCHAR(200), 
	error TEXT, 
	attempts INTEGER, 
	checkpoint TEXT, 
	call_id VARCHAR(36), 
	fingerprints TEXT, 
	tied BOOLEAN, 
	timed_out BOOLEAN, 
	tasks TEXT, 
	PRIMARY KEY (job_id, scheduled_for, step_name)
);
INSERT INTO "rota_step" VALUES('01a2f602-fce4-7167-8ad4-be86362e20a5','2027-01-08T15:55:20.676746Z','first',1,'2027-01-08T15:55:20.771107Z','2027-01-08T15:55:20.771107Z','2027-01-08T15:55:20.771231Z','false',NULL,NULL,NULL,1,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_step" VALUES('01a2f602-fce4-7167-8ad4-be86362e20a5','2027-01-08T15:55:20.676746Z','go',2,'2027-01-08T15:55:20.779729Z','2027-01-08T15:55:20.779729Z',NULL,NULL,'9999-12-01T00:00:00.000000Z','["go"]',NULL,NULL,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
CREATE TABLE rota_store (
	id VARCHAR(36) NOT NULL, 
	version INTEGER NOT NULL, 
	swept_at VARCHAR(27), 
	scanned_at VARCHAR(27), 
	kept_at VARCHAR(27), 
	keep_s FLOAT, 
	keep_set_at VARCHAR(27), 
	PRIMARY KEY (id)
);
INSERT INTO "rota_store" VALUES('cc7b3e7a-1a21-4259-97db-3574fe578d58',5,'2027-01-08T15:55:17.610579Z','2027-01-08T15:55:17.610579Z','2027-01-08T15:55:17.700716Z',1209600.0,NULL);
CREATE TABLE rota_stream (
	job_id VARCHAR(36) NOT NULL, 
	scheduled_for VARCHAR(27) NOT NULL, 
	position BIGINT NOT NULL, 
	kind TEXT NOT NULL, 
	source TEXT NOT NULL, 
	value TEXT NOT NULL, 
	checked_at VARCHAR(27), 
	PRIMARY KEY (job_id, scheduled_for, position)
);
CREATE INDEX rota_job_due ON rota_job (queue, recurring, paused, held, next_run_at);
CREATE INDEX rota_run_state ON rota_run (state, ended_at);
CREATE INDEX rota_run_held ON rota_run (state, limits, due_at);
CREATE INDEX rota_run_goes_on ON rota_run (goes_on);
CREATE INDEX rota_run_ready ON rota_run (queue, ready_at);
CREATE INDEX rota_run_ended ON rota_run (ended_at);
CREATE INDEX rota_key_until ON rota_key (until);
CREATE INDEX rota_replaced_by ON rota_replaced_job (replacement);
CREATE INDEX rota_need_checked ON rota_need (checked_at);
CREATE INDEX rota_need_member ON rota_need (member);
CREATE INDEX rota_need_open ON rota_need (outcome, waiter, place, member);
CREATE INDEX rota_mailbox_lease_lease ON rota_mailbox_lease (lease);
CREATE INDEX rota_mailbox_binding_exchange ON rota_mailbox_binding (exchange);
CREATE INDEX rota_mailbox_letter_lease ON rota_mailbox_letter (lease, until);
CREATE INDEX rota_step_checked ON rota_step (checked_at);
CREATE INDEX rota_step_call ON rota_step (call_id);
CREATE INDEX rota_signal_unread ON rota_signal (follows, taken_by, job_id);
CREATE INDEX rota_signal_checked ON rota_signal (checked_at);
CREATE INDEX rota_stream_checked ON rota_stream (checked_at);
CREATE INDEX rota_order_place_died ON rota_order_place (died);
CREATE INDEX rota_order_place_line ON rota_order_place (order_key, position, job_id);
CREATE INDEX rota_recipient_job ON rota_recipient (job_id);
CREATE INDEX rota_recipient_due ON rota_recipient (due_at);
DELETE FROM "sqlite_sequence";
INSERT INTO "sqlite_sequence" VALUES('rota_member',2);
COMMIT;
