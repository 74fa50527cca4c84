BEGIN TRANSACTION;
CREATE TABLE rota_access (
	id VARCHAR(36) NOT NULL, 
	amqp_user VARCHAR(255) NOT NULL, 
	action TEXT NOT NULL, 
	handler VARCHAR(255), 
	queue VARCHAR(110), 
	tenant VARCHAR(110), 
	PRIMARY KEY (id)
);
INSERT INTO "rota_access" VALUES('277825e5a6aed6cf14e59df6be2a71cd47c5','*','submit',NULL,NULL,'');
CREATE TABLE rota_applied_schedule (
	id VARCHAR(150) NOT NULL, 
	memories TEXT NOT NULL, 
	tenant VARCHAR(110), 
	PRIMARY KEY (id)
);
CREATE TABLE rota_calendar (
	name VARCHAR(110) NOT NULL, 
	definition TEXT NOT NULL, 
	PRIMARY KEY (name)
);
INSERT INTO "rota_calendar" VALUES('acme/office','{"closed": ["2090-03-01"]}');
CREATE TABLE rota_ended_schedule (
	job_id VARCHAR(36) NOT NULL, 
	queue VARCHAR(110) NOT NULL, 
	handler VARCHAR(255) NOT NULL, 
	ended_at VARCHAR(27) NOT NULL, 
	name VARCHAR(110), 
	tenant VARCHAR(110), 
	schedule TEXT, 
	PRIMARY KEY (job_id)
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
INSERT INTO "rota_event" VALUES(7,'run.dead','2027-01-10T12:53:20.295346Z','dumped','01a2ffa9-1294-732a-b89e-0493df811c9c','2027-01-10T12:53:20.149063Z',NULL,'fails','acme',1,'not yet');
INSERT INTO "rota_event" VALUES(17,'run.dead','2027-01-10T12:53:21.718306Z','dumped','01a2ffa9-1878-7334-850d-c7fab214b65f','2027-01-10T12:53:21.658294Z',NULL,'fails',NULL,1,'not yet');
CREATE TABLE rota_expected (
	job_id VARCHAR(36) NOT NULL, 
	expect DOUBLE NOT NULL, 
	since VARCHAR(27) NOT NULL, 
	overdue_at VARCHAR(27), 
	PRIMARY KEY (job_id)
);
CREATE TABLE rota_former_key (
	job_id VARCHAR(36) NOT NULL, 
	id VARCHAR(150) NOT NULL, 
	request TEXT NOT NULL, 
	tenant VARCHAR(110), 
	PRIMARY KEY (job_id)
);
CREATE TABLE rota_former_name (
	id VARCHAR(150) NOT NULL, 
	job_id VARCHAR(36) NOT NULL, 
	until VARCHAR(27) NOT NULL, 
	tenant VARCHAR(110), 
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
INSERT INTO "rota_handler" VALUES('echo','dumped','dumped','{"type": "object", "properties": {"value": {"type": "string"}}, "required": ["value"], "additionalProperties": false}','{"retry": {"attempts": 5, "base": 2.0, "cap": 3600.0}}','2027-01-10T12:53:17.619397Z','[{"limit": null, "since": "2027-01-10T12:53:17.528753Z", "members": [2], "on_dead": null}]');
INSERT INTO "rota_handler" VALUES('fails','dumped','dumped','{"type": "object", "properties": {}, "required": [], "additionalProperties": false}','{"retry": {"attempts": 5, "base": 2.0, "cap": 3600.0}}','2027-01-10T12:53:17.619397Z','[{"limit": null, "since": "2027-01-10T12:53:17.528753Z", "members": [2], "on_dead": null}]');
INSERT INTO "rota_handler" VALUES('retries','dumped','dumped','{"type": "object", "properties": {}, "required": [], "additionalProperties": false}','{"retry": {"attempts": 5, "base": 2.0, "cap": 3600.0}}','2027-01-10T12:53:17.619397Z','[{"limit": null, "since": "2027-01-10T12:53:17.528753Z", "members": [2], "on_dead": null}]');
INSERT INTO "rota_handler" VALUES('hangs','dumped','dumped','{"type": "object", "properties": {}, "required": [], "additionalProperties": false}','{"retry": {"attempts": 5, "base": 2.0, "cap": 3600.0}}','2027-01-10T12:53:17.619397Z','[{"limit": null, "since": "2027-01-10T12:53:17.528753Z", "members": [2], "on_dead": null}]');
INSERT INTO "rota_handler" VALUES('gathers','dumped','dumped','{"type": "object", "properties": {}, "required": [], "additionalProperties": false}','{"retry": {"attempts": 5, "base": 2.0, "cap": 3600.0}}','2027-01-10T12:53:17.619397Z','[{"limit": null, "since": "2027-01-10T12:53:17.528753Z", "members": [2], "on_dead": null}]');
INSERT INTO "rota_handler" VALUES('waits','dumped','dumped','{"type": "object", "properties": {}, "required": [], "additionalProperties": false}','{"retry": {"attempts": 5, "base": 2.0, "cap": 3600.0}}','2027-01-10T12:53:17.619397Z','[{"limit": null, "since": "2027-01-10T12:53:17.528753Z", "members": [2], "on_dead": null}]');
CREATE TABLE rota_job (
	id VARCHAR(36) NOT NULL, 
	queue VARCHAR(110) NOT NULL, 
	handler VARCHAR(255) NOT NULL, 
	args TEXT NOT NULL, 
	scheduled_for VARCHAR(27) NOT NULL, 
	created_at VARCHAR(27) NOT NULL, 
	is_schedule BOOLEAN NOT NULL, 
	paused BOOLEAN NOT NULL, 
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
	members_paused BOOLEAN, 
	changes TEXT, 
	needs VARCHAR(20), 
	missed INTEGER, 
	runs INTEGER, 
	next_run_at VARCHAR(27), 
	waits_for VARCHAR(20), 
	name_scope VARCHAR(110), 
	calendar VARCHAR(110), 
	urgency INTEGER, 
	PRIMARY KEY (id), 
	CONSTRAINT rota_job_name UNIQUE (name, name_scope), 
	CONSTRAINT rota_job_waits_for_others CHECK (needs is null or next_run_at is null)
);
INSERT INTO "rota_job" VALUES('01a2ffa9-1619-732e-b6aa-7f7d51b18652','dumped','echo','{"value":"Zoë 日本 ''\\ %s"}','2090-03-01T00:00:00.000000Z','2027-01-10T12:53:21.049767Z',0,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'2090-03-01T00:00:00.000000Z',NULL,NULL,NULL,NULL);
INSERT INTO "rota_job" VALUES('01a2ffa9-1634-732f-b2b7-c9fb8ee4483d','dumped','echo','{"value":"paused"}','2090-03-01T00:00:00.000000Z','2027-01-10T12:53:21.080465Z',0,1,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'[{"id": "01a2ffa9-1650-7330-8039-0e665c1ef35d", "did": "paused", "by": "ada@laptop", "reason": "wait", "at": "2027-01-10T12:53:21.203862Z", "version": 1}]',NULL,NULL,NULL,'2090-03-01T00:00:00.000000Z',NULL,NULL,NULL,NULL);
INSERT INTO "rota_job" VALUES('01a2ffa9-16fa-7331-965b-dc552a007d2e','dumped','echo','{"value":"nightly"}','2028-02-29T01:30:00.000000Z','2027-01-10T12:53:21.274988Z',1,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'{"cron": "30 2 29 2 *", "tz": "Europe/Paris"}','nightly','0be1173fdadc64538f0ec38246179d7e9a460a0b089fa1f4a8b66bb0872a4f15',NULL,'2026f 3600',NULL,NULL,NULL,NULL,0,NULL,'2028-02-29T01:30:00.000000Z',NULL,'',NULL,NULL);
INSERT INTO "rota_job" VALUES('01a2ffa9-1704-7332-ade0-7d7094d4c335','dumped','gathers','{}','2027-01-10T12:53:21.286423Z','2027-01-10T12:53:21.286423Z',0,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'success',NULL,NULL,NULL,'jobs',NULL,NULL,NULL);
INSERT INTO "rota_job" VALUES('01a2ffa9-192f-7335-ade5-91d98ea7c322','dumped','echo','{"value":"second"}','2027-01-10T12:53:21.841638Z','2027-01-10T12:53:21.841638Z',0,0,1,NULL,NULL,NULL,'line',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'turn',NULL,NULL,NULL);
INSERT INTO "rota_job" VALUES('01a2ffa9-1961-7336-b214-60e490c36ef1','dumped','echo','{"value":"payroll"}','2090-03-02T00:00:00.000000Z','2027-01-10T12:53:21.899857Z',1,0,1,'acme',NULL,'{"deadline": 3600.0}',NULL,NULL,NULL,NULL,NULL,'{"rrule": "FREQ=MONTHLY;BYMONTHDAY=1", "start": "2090-03-01T00:00:00.000000Z", "calendar": "acme/office", "roll": "next"}','payroll','9cd2aa4988326c1bc005447987da4aaa30fc75e1d4216ab9fcb1e895a042665e',NULL,'2026f 0 dd8c08d8bc1d@ 2090-03-01T00:00:00',NULL,NULL,NULL,NULL,0,NULL,'2090-03-02T00:00:00.000000Z',NULL,'acme','acme/office',NULL);
CREATE TABLE rota_job_end (
	id INTEGER NOT NULL, 
	job_id VARCHAR(36) NOT NULL, 
	PRIMARY KEY (id)
);
CREATE TABLE rota_key (
	id VARCHAR(150) NOT NULL, 
	job_id VARCHAR(36) NOT NULL, 
	request TEXT NOT NULL, 
	until VARCHAR(27) NOT NULL, 
	tenant VARCHAR(110), 
	PRIMARY KEY (id)
);
INSERT INTO "rota_key" VALUES('a1af030231ca2fd20ecf30c5294baf8f6932','01a2ffa9-0bc6-7ccf-a07b-512737bd79ae','79841a3980c305906cf305367f570f0119f3211bcffe67e25018a85c962c15de','2027-01-17T12:53:18.410744Z',NULL);
INSERT INTO "rota_key" VALUES('e5531feff771f9f58e7fc8e39326cc39795e','01a2ffa9-1192-7329-aeac-bb22618b7e4e','39c8f6f093a669237e81b6884d890ed394623e42dec4e181c9e92b2973168f3f','2027-01-17T12:53:19.900790Z',NULL);
INSERT INTO "rota_key" VALUES('bca0257985b642ef3f4623cc55471bc772cb','','','2027-01-17T12:53:20.149063Z',NULL);
INSERT INTO "rota_key" VALUES('bca0257985b642ef3f4623cc55471bc772cbacme','01a2ffa9-1294-732a-b89e-0493df811c9c','6493ce22be70e3495e7384b2bceda79b557efbba38e8292e819e184bff9ad367','2027-01-17T12:53:20.149063Z','acme');
INSERT INTO "rota_key" VALUES('1860b116369919f5d922f9ff544399f86405','01a2ffa9-13ac-732b-b2d3-f480d61129b5','aac5c1471ed160abbfb14d315b3ce46947f7fa224605b4ef4fe4c696bffbf30c','2027-01-17T12:53:20.429009Z',NULL);
INSERT INTO "rota_key" VALUES('b1ded297fb32ca559f57544bc21488cc3ee0','01a2ffa9-14b9-732c-820d-5bfa9ebeba24','bdcaeff0681fca19fc8454ed15d8686b66eb39c575cdcdb34963e1e93d378bae','2027-01-17T12:53:20.697587Z',NULL);
INSERT INTO "rota_key" VALUES('3f178d0c63f2df8630446b5290b9631b1b3f','01a2ffa9-1556-732d-a506-ce941a0242de','622b658a2d491ab54f7fe2743ce9014b91ae16895fe8aa570bb373919c90ed5b','2027-01-17T12:53:20.854709Z',NULL);
INSERT INTO "rota_key" VALUES('01a5c7e7b5e7cc9cb38c10d4edf4a5dff844','01a2ffa9-1619-732e-b6aa-7f7d51b18652','853145b9511e8292cb91c0bdacb08b2fe39052e4f0cc0a215390f8d489ef4032','2027-01-17T12:53:21.049767Z',NULL);
INSERT INTO "rota_key" VALUES('894b8bc017d083a9afbcd5325849ec68f379','01a2ffa9-1634-732f-b2b7-c9fb8ee4483d','a1d9d65869ff8ec3a16c3a3cc46af336064d9033a0ac1e734fd3ef425a15b3cf','2027-01-17T12:53:21.080465Z',NULL);
INSERT INTO "rota_key" VALUES('81ff3b0fd807faca8632f9dbef743f75e0dc','01a2ffa9-1704-7332-ade0-7d7094d4c335','fdd0b50e473dfe3a7e1fec19ac7a4e8c254929b923528963b43693adf0301e29','2027-01-17T12:53:21.286423Z',NULL);
INSERT INTO "rota_key" VALUES('3cd17d61d5492020e7c55aac6aa618e36ffa','01a2ffa9-1710-7333-9115-dc507e3a536d','fe80d11d215bf2347b08e1f1799992dab1dd40e5a0e8fafc8493a8deb9b962dc','2027-01-17T12:53:21.296637Z',NULL);
INSERT INTO "rota_key" VALUES('fe5a331faa7d3f7ca382eabe074e235ec635','01a2ffa9-1878-7334-850d-c7fab214b65f','2b0b3db182d88604258cea60bbd162365da6137d38d6bd80afcc01d7432ed746','2027-01-17T12:53:21.658294Z',NULL);
INSERT INTO "rota_key" VALUES('4aaaabd5c3d8d1ecc2aac29aee4bb0c3469a','01a2ffa9-192f-7335-ade5-91d98ea7c322','2b8117716b1533fda9c7e38ea0241f7f3acfbfe49495e1dace9e0525627166f9','2027-01-17T12:53:21.841638Z',NULL);
CREATE TABLE rota_key_runner (
	id VARCHAR(150) NOT NULL, 
	job_id VARCHAR(36) NOT NULL, 
	tenant VARCHAR(110), 
	PRIMARY KEY (id)
);
CREATE TABLE rota_late (
	id VARCHAR(36) NOT NULL, 
	job_id VARCHAR(36) NOT NULL, 
	scheduled_for VARCHAR(27) NOT NULL, 
	deadline_at VARCHAR(27) NOT NULL, 
	handler VARCHAR(255) NOT NULL, 
	queue VARCHAR(110) NOT NULL, 
	overdue BOOLEAN NOT NULL, 
	tenant VARCHAR(110), 
	ticks INTEGER, 
	policy TEXT, 
	reported_at VARCHAR(27), 
	reason TEXT, 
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
	definition TEXT NOT NULL, 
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
CREATE TABLE rota_mailbox_message (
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
INSERT INTO "rota_member" VALUES(1,'scheduler','live','host',23059,15.0,'2027-01-10T12:53:16.512797Z','2027-01-10T12:53:22.073354Z',15,'{"day": "2027-01-10", "ended": {}, "superseded": {}, "republished": {}, "lag": {"schedule": {}, "queue": {}, "start": {}, "run": {}}, "minutes": {}, "highest": 15, "broker": {"name": "RabbitMQ (vhost ''rota_test_73b8ceba4333'')", "process": "process 23059 on host", "key": "9cad3626366daa5d", "id": "1e5b2513", "rank": 1, "read": 1}, "zones": "2026f", "degraded": [], "causes": {}, "queues": {"idle": {"ready": 1, "consumers": 0, "capped": false}, "dumped": {"ready": 0, "consumers": 1, "capped": false}}, "connections": 6, "parked": 0, "unconfirmed": 0, "clock_s": 0.0}','0.8.0',NULL,NULL);
INSERT INTO "rota_member" VALUES(2,'worker','live','host',23060,15.0,'2027-01-10T12:53:17.500837Z','2027-01-10T12:53:18.109284Z',0,'{"day": "2027-01-10", "ended": {}, "superseded": {}, "republished": {}, "lag": {"schedule": {}, "queue": {}, "start": {}, "run": {}}, "minutes": {}, "highest": 0, "declares": {"dumped": {}}, "broker": {"name": "RabbitMQ (vhost ''rota_test_73b8ceba4333'')", "process": "process 23060 on host", "key": "f12a685b4c1f75e2", "id": "1e5b2513", "rank": 1, "read": 0}, "zones": "2026f", "schedules_not_stored": null, "degraded": [], "causes": {}, "running": 0, "run_s": {}, "connections": 4, "held": 0, "serves": ["dumped"]}','0.8.0',NULL,'{"app": "dumped"}');
CREATE TABLE rota_migration (
	version_num VARCHAR(32) NOT NULL, 
	PRIMARY KEY (version_num)
);
INSERT INTO "rota_migration" VALUES('0037');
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
INSERT INTO "rota_need" VALUES('01a2ffa9-1704-7332-ade0-7d7094d4c335',0,'01a2ffa9-1192-7329-aeac-bb22618b7e4e',0,'succeeded',NULL,'"Zoë 日本 ''\\ %s"','2027-01-10T12:53:21.292561Z',0,0);
INSERT INTO "rota_need" VALUES('01a2ffa9-1704-7332-ade0-7d7094d4c335',1,'01a2ffa9-1294-732a-b89e-0493df811c9c',0,NULL,NULL,NULL,NULL,0,0);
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
INSERT INTO "rota_order_place" VALUES('01a2ffa9-1878-7334-850d-c7fab214b65f','line',1000000,0,1);
INSERT INTO "rota_order_place" VALUES('01a2ffa9-192f-7335-ade5-91d98ea7c322','line',2000000,0,0);
CREATE TABLE rota_pause (
	kind VARCHAR(20) NOT NULL, 
	target VARCHAR(110) NOT NULL, 
	paused_by TEXT, 
	paused_at VARCHAR(27), 
	paused_reason TEXT, 
	paused_until VARCHAR(27), 
	PRIMARY KEY (kind, target)
);
INSERT INTO "rota_pause" VALUES('job','01a2ffa9-1634-732f-b2b7-c9fb8ee4483d','ada@laptop','2027-01-10T12:53:21.211594Z','wait',NULL);
CREATE TABLE rota_pause_change (
	id VARCHAR(36) NOT NULL, 
	target TEXT NOT NULL, 
	did TEXT NOT NULL, 
	changed_by TEXT NOT NULL, 
	changed_at VARCHAR(27) NOT NULL, 
	reason TEXT, 
	tenant VARCHAR(110), 
	PRIMARY KEY (id)
);
CREATE TABLE rota_queue (
	queue VARCHAR(110) NOT NULL, 
	paused BOOLEAN NOT NULL, 
	cap INTEGER NOT NULL, 
	PRIMARY KEY (queue)
);
INSERT INTO "rota_queue" VALUES('dumped',0,20000);
INSERT INTO "rota_queue" VALUES('idle',0,20000);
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
	audits INTEGER NOT NULL, 
	attempt INTEGER NOT NULL, 
	losses INTEGER NOT NULL, 
	cancel_requested BOOLEAN NOT NULL, 
	tenant VARCHAR(110), 
	submitter TEXT, 
	policy TEXT, 
	claimed_at VARCHAR(27), 
	dispatched_at VARCHAR(27), 
	expires_at VARCHAR(27), 
	missed INTEGER, 
	dispatch BIGINT, 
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
	limit_group VARCHAR(640), 
	backfill TEXT, 
	app VARCHAR(110), 
	predecessor VARCHAR(36), 
	reported_death TEXT, 
	reported_handler VARCHAR(255), 
	order_key VARCHAR(200), 
	waits_for VARCHAR(20), 
	promoted_at VARCHAR(27), 
	urgency INTEGER, 
	PRIMARY KEY (job_id, scheduled_for)
);
INSERT INTO "rota_run" VALUES('01a2ffa9-0bc6-7ccf-a07b-512737bd79ae','2027-01-10T12:53:18.410744Z','succeeded','dumped','echo','{"value":"first"}','2027-01-10T12:53:18.410744Z',0,0,1,0,0,NULL,NULL,NULL,'2027-01-10T12:53:18.438148Z','2027-01-10T12:53:18.438148Z',NULL,0,1,1,NULL,NULL,2,2,'2027-01-10T12:53:18.557259Z',NULL,NULL,NULL,NULL,NULL,NULL,'2027-01-10T12:53:18.581876Z',NULL,'"first"',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_run" VALUES('01a2ffa9-1192-7329-aeac-bb22618b7e4e','2027-01-10T12:53:19.900790Z','succeeded','dumped','echo','{"value":"Zoë 日本 ''\\ %s"}','2027-01-10T12:53:19.900790Z',0,0,1,0,0,NULL,NULL,NULL,'2027-01-10T12:53:19.980761Z','2027-01-10T12:53:19.980761Z',NULL,0,3,1,NULL,NULL,4,2,'2027-01-10T12:53:20.019770Z',NULL,NULL,NULL,NULL,NULL,NULL,'2027-01-10T12:53:20.028691Z',NULL,'"Zoë 日本 ''\\ %s"',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_run" VALUES('01a2ffa9-1294-732a-b89e-0493df811c9c','2027-01-10T12:53:20.149063Z','dead','dumped','fails','{}','2027-01-10T12:53:20.149063Z',0,0,1,0,0,'acme',NULL,NULL,'2027-01-10T12:53:20.217433Z','2027-01-10T12:53:20.217433Z',NULL,0,5,1,NULL,NULL,6,2,'2027-01-10T12:53:20.236890Z',NULL,NULL,NULL,NULL,'[{"attempt": 1, "type": "NoRetry", "message": "not yet", "traceback": "Traceback (most recent call last):\n  File \"/srv/app/dumped_app.py\", line 24, in fails\n    raise rota.NoRetry(\"not yet\")\nrota.sched.handlers.exceptions.NoRetry: not yet\n", "at": "2027-01-10T12:53:20.295346Z"}]',NULL,'2027-01-10T12:53:20.295346Z','not yet',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_run" VALUES('01a2ffa9-13ac-732b-b2d3-f480d61129b5','2027-01-10T12:53:20.429009Z','retrying','dumped','retries','{}','2027-01-10T12:53:20.429009Z',0,0,1,0,0,NULL,NULL,NULL,'2027-01-10T12:53:20.530442Z','2027-01-10T12:53:20.530442Z',NULL,0,NULL,1,'2027-01-13T12:53:20.580951Z',NULL,NULL,NULL,'2027-01-10T12:53:20.544888Z','2027-01-13T12:53:20.580951Z',NULL,'3',NULL,'[{"attempt": 1, "type": "RetryAfter", "message": "asked to wait 3d", "traceback": "Traceback (most recent call last):\n  File \"/srv/app/dumped_app.py\", line 32, in retries\n    raise rota.RetryAfter(3 * 86_400)\nrota.sched.handlers.exceptions.RetryAfter: asked to wait 3d\n", "at": "2027-01-10T12:53:20.580951Z"}]',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_run" VALUES('01a2ffa9-14b9-732c-820d-5bfa9ebeba24','2027-01-10T12:53:20.697587Z','running','dumped','hangs','{}','2027-01-10T12:53:20.697587Z',0,0,1,0,0,NULL,NULL,NULL,'2027-01-10T12:53:20.749113Z','2027-01-10T12:53:20.749113Z',NULL,0,10,1,NULL,NULL,11,2,'2027-01-10T12:53:20.764847Z',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_run" VALUES('01a2ffa9-1556-732d-a506-ce941a0242de','2027-01-10T12:53:20.854709Z','waiting','idle','echo','{"value":"queued"}','2027-01-10T12:53:20.854709Z',0,0,0,0,0,NULL,NULL,NULL,'2027-01-10T12:53:20.877651Z','2027-01-10T12:53:20.877651Z',NULL,0,12,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_run" VALUES('01a2ffa9-1710-7333-9115-dc507e3a536d','2027-01-10T12:53:21.296637Z','sleeping','dumped','waits','{}','2027-01-10T12:53:21.296637Z',0,0,0,0,0,NULL,NULL,NULL,'2027-01-10T12:53:21.347083Z','2027-01-10T12:53:21.347083Z',NULL,0,NULL,1,NULL,NULL,NULL,NULL,'2027-01-10T12:53:21.373700Z',NULL,NULL,NULL,NULL,'[{"attempt": 1, "type": "Sleep", "message": "its handler waits for signal ''go''", "interruption": true, "at": "2027-01-10T12:53:21.533712Z"}]',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'signal',NULL,NULL);
INSERT INTO "rota_run" VALUES('01a2ffa9-1878-7334-850d-c7fab214b65f','2027-01-10T12:53:21.658294Z','dead','dumped','fails','{}','2027-01-10T12:53:21.683165Z',0,0,1,0,0,NULL,NULL,NULL,'2027-01-10T12:53:21.683165Z','2027-01-10T12:53:21.683165Z',NULL,0,15,1,NULL,NULL,16,2,'2027-01-10T12:53:21.701635Z',NULL,NULL,NULL,NULL,'[{"attempt": 1, "type": "NoRetry", "message": "not yet", "traceback": "Traceback (most recent call last):\n  File \"/srv/app/dumped_app.py\", line 24, in fails\n    raise rota.NoRetry(\"not yet\")\nrota.sched.handlers.exceptions.NoRetry: not yet\n", "at": "2027-01-10T12:53:21.718306Z"}]',NULL,'2027-01-10T12:53:21.718306Z','not yet',NULL,NULL,NULL,NULL,NULL,NULL,NULL,'line',NULL,NULL,NULL);
CREATE TABLE rota_run_checkpoint (
	job_id VARCHAR(36) NOT NULL, 
	scheduled_for VARCHAR(27) NOT NULL, 
	value TEXT NOT NULL, 
	PRIMARY KEY (job_id, scheduled_for)
);
INSERT INTO "rota_run_checkpoint" VALUES('01a2ffa9-13ac-732b-b2d3-f480d61129b5','2027-01-10T12:53:20.429009Z','3');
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
INSERT INTO "rota_served" VALUES('dumped','dumped','2027-01-10T12:53:17.619397Z');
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
	number BIGINT, 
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
	outcome_number BIGINT, 
	after_outcome BIGINT, 
	call_of VARCHAR(200), 
	error TEXT, 
	attempts INTEGER, 
	checkpoint TEXT, 
	call_id VARCHAR(36), 
	fingerprints TEXT, 
	timed_out BOOLEAN, 
	waits_for VARCHAR(20), 
	PRIMARY KEY (job_id, scheduled_for, step_name)
);
INSERT INTO "rota_step" VALUES('01a2ffa9-1710-7333-9115-dc507e3a536d','2027-01-10T12:53:21.296637Z','first',1,'2027-01-10T12:53:21.393093Z','2027-01-10T12:53:21.393093Z','2027-01-10T12:53:21.393214Z','false',NULL,NULL,NULL,1,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
INSERT INTO "rota_step" VALUES('01a2ffa9-1710-7333-9115-dc507e3a536d','2027-01-10T12:53:21.296637Z','go',2,'2027-01-10T12:53:21.408449Z','2027-01-10T12:53:21.408449Z',NULL,NULL,NULL,'["go"]',NULL,NULL,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'signal');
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
INSERT INTO "rota_store" VALUES('003dfcc4-8aa5-4235-b7ea-4885b43c5963',6,'2027-01-10T12:53:21.640850Z','2027-01-10T12:53:16.549733Z','2027-01-10T12:53:16.787431Z',1209600.0,NULL);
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
CREATE TABLE rota_watch (
	job_id VARCHAR(36) NOT NULL, 
	extra VARCHAR(27) NOT NULL, 
	policy TEXT NOT NULL, 
	due_at VARCHAR(27) NOT NULL, 
	since VARCHAR(27) NOT NULL, 
	low_at VARCHAR(27) NOT NULL, 
	judged_at VARCHAR(27), 
	PRIMARY KEY (job_id, extra)
);
INSERT INTO "rota_watch" VALUES('01a2ffa9-1961-7336-b214-60e490c36ef1','','{"deadline": 3600.0}','2090-03-02T01:00:00.000000Z','2027-01-10T12:53:21.899857Z','2027-01-10T12:53:21.899857Z',NULL);
CREATE INDEX rota_job_urgent ON rota_job (urgency, queue, is_schedule, paused, next_run_at) WHERE urgency is not null;
CREATE INDEX rota_job_due ON rota_job (queue, is_schedule, paused, waits_for, next_run_at);
CREATE INDEX rota_job_calendar ON rota_job (calendar, id) WHERE calendar is not null;
CREATE INDEX rota_job_tenant ON rota_job (tenant, id) WHERE tenant is not null;
CREATE INDEX rota_run_urgent ON rota_run (urgency, queue, ready_at, waits_for) WHERE urgency is not null;
CREATE INDEX rota_run_ended ON rota_run (ended_at);
CREATE INDEX rota_run_held ON rota_run (waits_for, limit_group, due_at);
CREATE INDEX rota_run_tenant ON rota_run (tenant, scheduled_for, job_id) WHERE tenant is not null;
CREATE INDEX rota_run_ready ON rota_run (queue, ready_at);
CREATE INDEX rota_run_state ON rota_run (state, ended_at);
CREATE INDEX rota_key_until ON rota_key (until);
CREATE INDEX rota_replaced_by ON rota_replaced_job (replacement);
CREATE INDEX rota_ended_schedule_ended ON rota_ended_schedule (ended_at);
CREATE INDEX rota_ended_schedule_tenant ON rota_ended_schedule (tenant, ended_at) WHERE tenant is not null;
CREATE INDEX rota_watch_due ON rota_watch (due_at);
CREATE INDEX rota_late_job ON rota_late (job_id, scheduled_for);
CREATE INDEX rota_late_reported ON rota_late (reported_at);
CREATE INDEX rota_need_open ON rota_need (outcome, waiter, place, member);
CREATE INDEX rota_need_member ON rota_need (member);
CREATE INDEX rota_need_checked ON rota_need (checked_at);
CREATE INDEX rota_mailbox_lease_lease ON rota_mailbox_lease (lease);
CREATE INDEX rota_mailbox_binding_exchange ON rota_mailbox_binding (exchange);
CREATE INDEX rota_mailbox_message_lease ON rota_mailbox_message (lease, until);
CREATE INDEX rota_step_checked ON rota_step (checked_at);
CREATE INDEX rota_step_call ON rota_step (call_id);
CREATE INDEX rota_signal_checked ON rota_signal (checked_at);
CREATE INDEX rota_signal_latest ON rota_signal (job_id, sent_at, number);
CREATE INDEX rota_signal_next ON rota_signal (job_id, taken_by, signal_name, sent_at, signal_key);
CREATE INDEX rota_signal_unread ON rota_signal (follows, taken_by, job_id);
CREATE INDEX rota_stream_checked ON rota_stream (checked_at);
CREATE INDEX rota_order_place_died ON rota_order_place (died);
CREATE INDEX rota_order_place_line ON rota_order_place (order_key, position, job_id);
CREATE INDEX rota_recipient_due ON rota_recipient (due_at);
CREATE INDEX rota_recipient_job ON rota_recipient (job_id);
DELETE FROM "sqlite_sequence";
INSERT INTO "sqlite_sequence" VALUES('rota_member',2);
COMMIT;
