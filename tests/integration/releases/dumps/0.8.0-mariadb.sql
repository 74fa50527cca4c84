/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_access` (
  `id` varchar(36) NOT NULL,
  `amqp_user` varchar(255) NOT NULL,
  `action` text NOT NULL,
  `handler` varchar(255) DEFAULT NULL,
  `queue` varchar(110) DEFAULT NULL,
  `tenant` varchar(110) DEFAULT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_access` VALUES
('277825e5a6aed6cf14e59df6be2a71cd47c5','*','submit',NULL,NULL,'');
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_applied_schedule` (
  `id` varchar(150) NOT NULL,
  `memories` longtext NOT NULL,
  `tenant` varchar(110) DEFAULT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_calendar` (
  `name` varchar(110) NOT NULL,
  `definition` longtext NOT NULL,
  PRIMARY KEY (`name`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_calendar` VALUES
('acme/office','{\"closed\": [\"2090-03-01\"]}');
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_ended_schedule` (
  `job_id` varchar(36) NOT NULL,
  `queue` varchar(110) NOT NULL,
  `handler` varchar(255) NOT NULL,
  `ended_at` varchar(27) NOT NULL,
  `name` varchar(110) DEFAULT NULL,
  `tenant` varchar(110) DEFAULT NULL,
  `schedule` longtext DEFAULT NULL,
  PRIMARY KEY (`job_id`),
  KEY `rota_ended_schedule_ended` (`ended_at`),
  KEY `rota_ended_schedule_tenant` (`tenant`,`ended_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_event` (
  `number` bigint(20) NOT NULL,
  `type` text NOT NULL,
  `at` text NOT NULL,
  `queue` varchar(110) NOT NULL,
  `job_id` varchar(36) DEFAULT NULL,
  `scheduled_for` varchar(27) DEFAULT NULL,
  `name` varchar(110) DEFAULT NULL,
  `handler` varchar(255) DEFAULT NULL,
  `tenant` varchar(110) DEFAULT NULL,
  `attempts` int(11) DEFAULT NULL,
  `reason` text DEFAULT NULL,
  PRIMARY KEY (`number`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_expected` (
  `job_id` varchar(36) NOT NULL,
  `expect` double NOT NULL,
  `since` varchar(27) NOT NULL,
  `overdue_at` varchar(27) DEFAULT NULL,
  PRIMARY KEY (`job_id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_former_key` (
  `job_id` varchar(36) NOT NULL,
  `id` varchar(150) NOT NULL,
  `request` text NOT NULL,
  `tenant` varchar(110) DEFAULT NULL,
  PRIMARY KEY (`job_id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_former_name` (
  `id` varchar(150) NOT NULL,
  `job_id` varchar(36) NOT NULL,
  `until` varchar(27) NOT NULL,
  `tenant` varchar(110) DEFAULT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_handler` (
  `name` varchar(110) NOT NULL,
  `app` varchar(110) NOT NULL,
  `queue` varchar(110) NOT NULL,
  `args_schema` longtext NOT NULL,
  `options` longtext NOT NULL,
  `seen_at` varchar(27) NOT NULL,
  `declarations` longtext DEFAULT NULL,
  PRIMARY KEY (`name`,`app`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_handler` VALUES
('echo','dumped','dumped','{\"type\": \"object\", \"properties\": {\"value\": {\"type\": \"string\"}}, \"required\": [\"value\"], \"additionalProperties\": false}','{\"retry\": {\"attempts\": 5, \"base\": 2.0, \"cap\": 3600.0}}','2027-01-10T12:52:42.582782Z','[{\"limit\": null, \"since\": \"2027-01-10T12:52:42.491094Z\", \"members\": [2], \"on_dead\": null}]'),
('fails','dumped','dumped','{\"type\": \"object\", \"properties\": {}, \"required\": [], \"additionalProperties\": false}','{\"retry\": {\"attempts\": 5, \"base\": 2.0, \"cap\": 3600.0}}','2027-01-10T12:52:42.582782Z','[{\"limit\": null, \"since\": \"2027-01-10T12:52:42.491094Z\", \"members\": [2], \"on_dead\": null}]'),
('gathers','dumped','dumped','{\"type\": \"object\", \"properties\": {}, \"required\": [], \"additionalProperties\": false}','{\"retry\": {\"attempts\": 5, \"base\": 2.0, \"cap\": 3600.0}}','2027-01-10T12:52:42.582782Z','[{\"limit\": null, \"since\": \"2027-01-10T12:52:42.491094Z\", \"members\": [2], \"on_dead\": null}]'),
('hangs','dumped','dumped','{\"type\": \"object\", \"properties\": {}, \"required\": [], \"additionalProperties\": false}','{\"retry\": {\"attempts\": 5, \"base\": 2.0, \"cap\": 3600.0}}','2027-01-10T12:52:42.582782Z','[{\"limit\": null, \"since\": \"2027-01-10T12:52:42.491094Z\", \"members\": [2], \"on_dead\": null}]'),
('retries','dumped','dumped','{\"type\": \"object\", \"properties\": {}, \"required\": [], \"additionalProperties\": false}','{\"retry\": {\"attempts\": 5, \"base\": 2.0, \"cap\": 3600.0}}','2027-01-10T12:52:42.582782Z','[{\"limit\": null, \"since\": \"2027-01-10T12:52:42.491094Z\", \"members\": [2], \"on_dead\": null}]'),
('waits','dumped','dumped','{\"type\": \"object\", \"properties\": {}, \"required\": [], \"additionalProperties\": false}','{\"retry\": {\"attempts\": 5, \"base\": 2.0, \"cap\": 3600.0}}','2027-01-10T12:52:42.582782Z','[{\"limit\": null, \"since\": \"2027-01-10T12:52:42.491094Z\", \"members\": [2], \"on_dead\": null}]');
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_job` (
  `id` varchar(36) NOT NULL,
  `queue` varchar(110) NOT NULL,
  `handler` varchar(255) NOT NULL,
  `args` longtext NOT NULL,
  `scheduled_for` varchar(27) NOT NULL,
  `created_at` varchar(27) NOT NULL,
  `is_schedule` tinyint(1) NOT NULL,
  `paused` tinyint(1) NOT NULL,
  `version` int(11) NOT NULL,
  `tenant` varchar(110) DEFAULT NULL,
  `submitter` text DEFAULT NULL,
  `policy` longtext DEFAULT NULL,
  `order_key` varchar(200) DEFAULT NULL,
  `app` varchar(110) DEFAULT NULL,
  `predecessor` varchar(36) DEFAULT NULL,
  `reported_death` text DEFAULT NULL,
  `reported_handler` varchar(255) DEFAULT NULL,
  `schedule` longtext DEFAULT NULL,
  `name` varchar(110) DEFAULT NULL,
  `request` text DEFAULT NULL,
  `runs_left` int(11) DEFAULT NULL,
  `zone_data` text DEFAULT NULL,
  `ahead` text DEFAULT NULL,
  `members_paused` tinyint(1) DEFAULT NULL,
  `changes` longtext DEFAULT NULL,
  `needs` varchar(20) DEFAULT NULL,
  `missed` int(11) DEFAULT NULL,
  `runs` int(11) DEFAULT NULL,
  `next_run_at` varchar(27) DEFAULT NULL,
  `waits_for` varchar(20) DEFAULT NULL,
  `name_scope` varchar(110) DEFAULT NULL,
  `calendar` varchar(110) DEFAULT NULL,
  `urgency` int(11) DEFAULT NULL,
  PRIMARY KEY (`id`),
  UNIQUE KEY `rota_job_name` (`name`,`name_scope`),
  KEY `rota_job_urgent` (`urgency`,`queue`,`is_schedule`,`paused`,`next_run_at`),
  KEY `rota_job_due` (`queue`,`is_schedule`,`paused`,`waits_for`,`next_run_at`),
  KEY `rota_job_calendar` (`calendar`,`id`),
  KEY `rota_job_tenant` (`tenant`,`id`),
  CONSTRAINT `rota_job_waits_for_others` CHECK (`needs` is null or `next_run_at` is null)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_job` VALUES
('01a2ffa8-9fd1-7648-a55d-5070a77cf203','dumped','echo','{\"value\":\"Zoë 日本 \'\\\\ %s\"}','2090-03-01T00:00:00.000000Z','2027-01-10T12:52:50.770426Z',0,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'2090-03-01T00:00:00.000000Z',NULL,NULL,NULL,NULL),
('01a2ffa8-a00b-7649-be28-9f6c865a9832','dumped','echo','{\"value\":\"paused\"}','2090-03-01T00:00:00.000000Z','2027-01-10T12:52:50.828993Z',0,1,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'[{\"id\": \"01a2ffa8-a03c-764a-9a01-fb0724699aae\", \"did\": \"paused\", \"by\": \"ada@laptop\", \"reason\": \"wait\", \"at\": \"2027-01-10T12:52:50.888547Z\", \"version\": 1}]',NULL,NULL,NULL,'2090-03-01T00:00:00.000000Z',NULL,NULL,NULL,NULL),
('01a2ffa8-a088-764b-96c5-eed5211c54b8','dumped','echo','{\"value\":\"nightly\"}','2028-02-29T01:30:00.000000Z','2027-01-10T12:52:50.954079Z',1,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'{\"cron\": \"30 2 29 2 *\", \"tz\": \"Europe/Paris\"}','nightly','0be1173fdadc64538f0ec38246179d7e9a460a0b089fa1f4a8b66bb0872a4f15',NULL,'2026f 3600',NULL,NULL,NULL,NULL,0,NULL,'2028-02-29T01:30:00.000000Z',NULL,'',NULL,NULL),
('01a2ffa8-a093-764c-a648-cd019c9553d9','dumped','gathers','{}','2027-01-10T12:52:50.965449Z','2027-01-10T12:52:50.965449Z',0,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'success',NULL,NULL,NULL,'jobs',NULL,NULL,NULL),
('01a2ffa8-a969-764f-acd2-e334693e4fee','dumped','echo','{\"value\":\"second\"}','2027-01-10T12:52:53.236074Z','2027-01-10T12:52:53.236074Z',0,0,1,NULL,NULL,NULL,'line',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'turn',NULL,NULL,NULL),
('01a2ffa8-a9c9-7650-9a9c-06338903277f','dumped','echo','{\"value\":\"payroll\"}','2090-03-02T00:00:00.000000Z','2027-01-10T12:52:53.330998Z',1,0,1,'acme',NULL,'{\"deadline\": 3600.0}',NULL,NULL,NULL,NULL,NULL,'{\"rrule\": \"FREQ=MONTHLY;BYMONTHDAY=1\", \"start\": \"2090-03-01T00:00:00.000000Z\", \"calendar\": \"acme/office\", \"roll\": \"next\"}','payroll','9cd2aa4988326c1bc005447987da4aaa30fc75e1d4216ab9fcb1e895a042665e',NULL,'2026f 0 dd8c08d8bc1d@ 2090-03-01T00:00:00',NULL,NULL,NULL,NULL,0,NULL,'2090-03-02T00:00:00.000000Z',NULL,'acme','acme/office',NULL);
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_job_end` (
  `id` bigint(20) NOT NULL AUTO_INCREMENT,
  `job_id` varchar(36) NOT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_key` (
  `id` varchar(150) NOT NULL,
  `job_id` varchar(36) NOT NULL,
  `request` text NOT NULL,
  `until` varchar(27) NOT NULL,
  `tenant` varchar(110) DEFAULT NULL,
  PRIMARY KEY (`id`),
  KEY `rota_key_until` (`until`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_key` VALUES
('01a5c7e7b5e7cc9cb38c10d4edf4a5dff844','01a2ffa8-9fd1-7648-a55d-5070a77cf203','853145b9511e8292cb91c0bdacb08b2fe39052e4f0cc0a215390f8d489ef4032','2027-01-17T12:52:50.770426Z',NULL),
('1860b116369919f5d922f9ff544399f86405','01a2ffa8-93d5-7645-b502-08f094f969b8','aac5c1471ed160abbfb14d315b3ce46947f7fa224605b4ef4fe4c696bffbf30c','2027-01-17T12:52:47.702316Z',NULL),
('2684f818fa3f7891a5d1cd95e5ebde5aeb3a','','','',NULL),
('3cd17d61d5492020e7c55aac6aa618e36ffa','01a2ffa8-a0a4-764d-a378-84431c65ec11','fe80d11d215bf2347b08e1f1799992dab1dd40e5a0e8fafc8493a8deb9b962dc','2027-01-17T12:52:50.981197Z',NULL),
('3f178d0c63f2df8630446b5290b9631b1b3f','01a2ffa8-9bcc-7647-a9fb-c8f59bd3e323','622b658a2d491ab54f7fe2743ce9014b91ae16895fe8aa570bb373919c90ed5b','2027-01-17T12:52:49.741426Z',NULL),
('4aaaabd5c3d8d1ecc2aac29aee4bb0c3469a','01a2ffa8-a969-764f-acd2-e334693e4fee','2b8117716b1533fda9c7e38ea0241f7f3acfbfe49495e1dace9e0525627166f9','2027-01-17T12:52:53.236074Z',NULL),
('81ff3b0fd807faca8632f9dbef743f75e0dc','01a2ffa8-a093-764c-a648-cd019c9553d9','1e79397bc8924dd8bd89fca67fe9c7400e71dc35ce151e110838ac66cb3d30b5','2027-01-17T12:52:50.965449Z',NULL),
('894b8bc017d083a9afbcd5325849ec68f379','01a2ffa8-a00b-7649-be28-9f6c865a9832','a1d9d65869ff8ec3a16c3a3cc46af336064d9033a0ac1e734fd3ef425a15b3cf','2027-01-17T12:52:50.828993Z',NULL),
('a1af030231ca2fd20ecf30c5294baf8f6932','01a2ffa8-84af-7420-84c7-75d29b41e3cb','79841a3980c305906cf305367f570f0119f3211bcffe67e25018a85c962c15de','2027-01-17T12:52:43.838794Z',NULL),
('b1ccd9745b49b05836ecbb74674c063f47b0','','','',NULL),
('b1ded297fb32ca559f57544bc21488cc3ee0','01a2ffa8-9819-7646-9b0f-089e588194eb','bdcaeff0681fca19fc8454ed15d8686b66eb39c575cdcdb34963e1e93d378bae','2027-01-17T12:52:48.796146Z',NULL),
('bca0257985b642ef3f4623cc55471bc772cb','','','2027-01-17T12:52:46.405060Z',NULL),
('bca0257985b642ef3f4623cc55471bc772cbacme','01a2ffa8-8ec4-7644-9237-d67bf71e8137','6493ce22be70e3495e7384b2bceda79b557efbba38e8292e819e184bff9ad367','2027-01-17T12:52:46.405060Z','acme'),
('e5531feff771f9f58e7fc8e39326cc39795e','01a2ffa8-8b8f-7643-a003-57bdee6f37e4','39c8f6f093a669237e81b6884d890ed394623e42dec4e181c9e92b2973168f3f','2027-01-17T12:52:45.673879Z',NULL),
('fe5a331faa7d3f7ca382eabe074e235ec635','01a2ffa8-a617-764e-a49a-a7f267edbecc','2b0b3db182d88604258cea60bbd162365da6137d38d6bd80afcc01d7432ed746','2027-01-17T12:52:52.386523Z',NULL);
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_key_runner` (
  `id` varchar(150) NOT NULL,
  `job_id` varchar(36) NOT NULL,
  `tenant` varchar(110) DEFAULT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_late` (
  `id` varchar(36) NOT NULL,
  `job_id` varchar(36) NOT NULL,
  `scheduled_for` varchar(27) NOT NULL,
  `deadline_at` varchar(27) NOT NULL,
  `handler` varchar(255) NOT NULL,
  `queue` varchar(110) NOT NULL,
  `overdue` tinyint(1) NOT NULL,
  `tenant` varchar(110) DEFAULT NULL,
  `ticks` int(11) DEFAULT NULL,
  `policy` longtext DEFAULT NULL,
  `reported_at` varchar(27) DEFAULT NULL,
  `reason` text DEFAULT NULL,
  PRIMARY KEY (`id`),
  KEY `rota_late_job` (`job_id`,`scheduled_for`),
  KEY `rota_late_reported` (`reported_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_latest_start` (
  `scope` varchar(36) NOT NULL,
  `began` double NOT NULL,
  `matters` double NOT NULL,
  `cost` double DEFAULT NULL,
  PRIMARY KEY (`scope`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_limit` (
  `name` varchar(110) NOT NULL,
  `definition` longtext NOT NULL,
  PRIMARY KEY (`name`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_mailbox_binding` (
  `id` varchar(36) NOT NULL,
  `lease` varchar(36) NOT NULL,
  `exchange` varchar(36) NOT NULL,
  `routing_key` text NOT NULL,
  PRIMARY KEY (`id`),
  KEY `rota_mailbox_binding_exchange` (`exchange`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_mailbox_lease` (
  `id` varchar(36) NOT NULL,
  `lease` varchar(36) NOT NULL,
  `until` varchar(27) NOT NULL,
  `name` text NOT NULL,
  PRIMARY KEY (`id`),
  KEY `rota_mailbox_lease_lease` (`lease`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_mailbox_message` (
  `id` bigint(20) NOT NULL AUTO_INCREMENT,
  `lease` varchar(36) NOT NULL,
  `until` varchar(27) NOT NULL,
  `body` longtext NOT NULL,
  PRIMARY KEY (`id`),
  KEY `rota_mailbox_message_lease` (`lease`,`until`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_member` (
  `id` bigint(20) NOT NULL AUTO_INCREMENT,
  `kind` text NOT NULL,
  `state` varchar(20) NOT NULL,
  `host` text NOT NULL,
  `pid` int(11) NOT NULL,
  `lease_s` float NOT NULL,
  `started_at` varchar(27) NOT NULL,
  `beat_at` varchar(27) NOT NULL,
  `watermark` bigint(20) NOT NULL,
  `stats` longtext NOT NULL,
  `version` varchar(100) NOT NULL,
  `ended_at` varchar(27) DEFAULT NULL,
  `trends` longtext DEFAULT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB AUTO_INCREMENT=3 DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_member` VALUES
(1,'scheduler','live','host',22609,15,'2027-01-10T12:52:41.513938Z','2027-01-10T12:52:52.257199Z',13,'{\"day\": \"2027-01-10\", \"ended\": {}, \"superseded\": {}, \"republished\": {}, \"lag\": {\"schedule\": {}, \"queue\": {}, \"start\": {}, \"run\": {}}, \"minutes\": {}, \"highest\": 13, \"broker\": {\"name\": \"RabbitMQ (vhost \'rota_test_01dc1d43228e\')\", \"process\": \"process 22609 on host\", \"key\": \"92c6d77e4f85a6e9\", \"id\": \"ce7736ce\", \"rank\": 1, \"read\": 2}, \"zones\": \"2026f\", \"degraded\": [], \"causes\": {}, \"queues\": {\"idle\": {\"ready\": 1, \"consumers\": 0, \"capped\": false}, \"dumped\": {\"ready\": 0, \"consumers\": 1, \"capped\": false}}, \"connections\": 6, \"parked\": 0, \"unconfirmed\": 0, \"clock_s\": 0.0}','0.8.0',NULL,NULL),
(2,'worker','live','host',22610,15,'2027-01-10T12:52:42.404112Z','2027-01-10T12:52:53.139735Z',0,'{\"day\": \"2027-01-10\", \"ended\": {\"succeeded\": 2, \"dead\": 2, \"retry\": 1, \"snooze\": 1}, \"superseded\": {}, \"republished\": {}, \"lag\": {\"schedule\": {\"32\": 1, \"39\": 1, \"42\": 1, \"40\": 3, \"0\": 1}, \"queue\": {\"33\": 1, \"28\": 3, \"27\": 2, \"30\": 1}, \"start\": {\"36\": 1, \"39\": 1, \"42\": 1, \"41\": 2, \"40\": 1, \"27\": 1}, \"run\": {\"2\": 1, \"7\": 1, \"11\": 1, \"29\": 1, \"33\": 1, \"14\": 1}}, \"minutes\": {\"29993092\": [4, 2, 0.968]}, \"highest\": 0, \"declares\": {\"dumped\": {}}, \"broker\": {\"name\": \"RabbitMQ (vhost \'rota_test_01dc1d43228e\')\", \"process\": \"process 22610 on host\", \"key\": \"6f24aacb0a3235c0\", \"id\": \"ce7736ce\", \"rank\": 1, \"read\": 2}, \"zones\": \"2026f\", \"schedules_not_stored\": null, \"degraded\": [], \"causes\": {}, \"running\": 1, \"run_s\": {\"dumped\": 0.005304640201397052}, \"connections\": 8, \"held\": 1, \"serves\": [\"dumped\"], \"clock_s\": 0.0}','0.8.0',NULL,'{\"app\": \"dumped\", \"handlers\": \"eJyrVkpNzshXsoqONrK0tDQ2sDTQMdAxio3VUUpLzMwpRpHQNdIx0tE1BBJQJUWpJUWZqWiKDHWAKix1DEEKyhMzS1CljY1BMrUAQqcevA==\", \"delays\": \"eJyrVkopzS1ITVGyijaytLQ0NrA00rE0s4itBQBkNQcs\"}');
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_migration` (
  `version_num` varchar(32) NOT NULL,
  PRIMARY KEY (`version_num`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_migration` VALUES
('0037');
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_need` (
  `waiter` varchar(36) NOT NULL,
  `place` int(11) NOT NULL,
  `member` varchar(36) NOT NULL,
  `regardless` tinyint(1) NOT NULL,
  `outcome` varchar(20) DEFAULT NULL,
  `reason` text DEFAULT NULL,
  `result` longtext DEFAULT NULL,
  `checked_at` varchar(27) DEFAULT NULL,
  `own` tinyint(1) DEFAULT NULL,
  `leaf` tinyint(1) DEFAULT NULL,
  PRIMARY KEY (`waiter`,`place`,`member`),
  KEY `rota_need_open` (`outcome`,`waiter`,`place`,`member`),
  KEY `rota_need_member` (`member`),
  KEY `rota_need_checked` (`checked_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_need` VALUES
('01a2ffa8-a093-764c-a648-cd019c9553d9',0,'01a2ffa8-8b8f-7643-a003-57bdee6f37e4',0,'succeeded',NULL,'\"Zoë 日本 \'\\\\ %s\"','2027-01-10T12:52:50.975933Z',0,0),
('01a2ffa8-a093-764c-a648-cd019c9553d9',1,'01a2ffa8-8ec4-7644-9237-d67bf71e8137',0,NULL,NULL,NULL,NULL,0,0);
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_number` (
  `name` varchar(110) NOT NULL,
  `last` bigint(20) NOT NULL,
  PRIMARY KEY (`name`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_number` VALUES
('number',17);
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_order_line` (
  `order_key` varchar(200) NOT NULL,
  `last` bigint(20) NOT NULL,
  PRIMARY KEY (`order_key`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_order_line` VALUES
('line',2000000);
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_order_note` (
  `id` bigint(20) NOT NULL AUTO_INCREMENT,
  `order_key` varchar(200) NOT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB AUTO_INCREMENT=3 DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_order_place` (
  `job_id` varchar(36) NOT NULL,
  `order_key` varchar(200) NOT NULL,
  `position` bigint(20) NOT NULL,
  `release_on_dead` tinyint(1) NOT NULL,
  `died` tinyint(1) NOT NULL,
  PRIMARY KEY (`job_id`),
  KEY `rota_order_place_died` (`died`),
  KEY `rota_order_place_line` (`order_key`,`position`,`job_id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_order_place` VALUES
('01a2ffa8-a617-764e-a49a-a7f267edbecc','line',1000000,0,1),
('01a2ffa8-a969-764f-acd2-e334693e4fee','line',2000000,0,0);
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_pause` (
  `kind` varchar(20) NOT NULL,
  `target` varchar(110) NOT NULL,
  `paused_by` text DEFAULT NULL,
  `paused_at` varchar(27) DEFAULT NULL,
  `paused_reason` text DEFAULT NULL,
  `paused_until` varchar(27) DEFAULT NULL,
  PRIMARY KEY (`kind`,`target`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_pause` VALUES
('job','01a2ffa8-a00b-7649-be28-9f6c865a9832','ada@laptop','2027-01-10T12:52:50.893378Z','wait',NULL);
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_pause_change` (
  `id` varchar(36) NOT NULL,
  `target` text NOT NULL,
  `did` text NOT NULL,
  `changed_by` text NOT NULL,
  `changed_at` varchar(27) NOT NULL,
  `reason` text DEFAULT NULL,
  `tenant` varchar(110) DEFAULT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_queue` (
  `queue` varchar(110) NOT NULL,
  `paused` tinyint(1) NOT NULL,
  `cap` int(11) NOT NULL,
  PRIMARY KEY (`queue`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_queue` VALUES
('dumped',0,20000),
('idle',0,20000);
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_recipient` (
  `id` varchar(36) NOT NULL,
  `job_id` varchar(36) NOT NULL,
  `reply_to` text NOT NULL,
  `sender_key` text NOT NULL,
  `pause_s` float NOT NULL,
  `due_at` varchar(27) NOT NULL,
  `correlation_id` text DEFAULT NULL,
  `notified` text DEFAULT NULL,
  PRIMARY KEY (`id`),
  KEY `rota_recipient_due` (`due_at`),
  KEY `rota_recipient_job` (`job_id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_regating` (
  `name` varchar(110) NOT NULL,
  `again` tinyint(1) NOT NULL,
  `after_job` varchar(36) DEFAULT NULL,
  `after_tick` varchar(27) DEFAULT NULL,
  PRIMARY KEY (`name`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_replaced_job` (
  `job_id` varchar(36) NOT NULL,
  `replacement` varchar(36) NOT NULL,
  PRIMARY KEY (`job_id`),
  KEY `rota_replaced_by` (`replacement`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_run` (
  `job_id` varchar(36) NOT NULL,
  `scheduled_for` varchar(27) NOT NULL,
  `state` varchar(20) NOT NULL,
  `queue` varchar(110) NOT NULL,
  `handler` varchar(255) NOT NULL,
  `args` longtext NOT NULL,
  `due_at` varchar(27) NOT NULL,
  `catchup` tinyint(1) NOT NULL,
  `audits` int(11) NOT NULL,
  `attempt` int(11) NOT NULL,
  `losses` int(11) NOT NULL,
  `cancel_requested` tinyint(1) NOT NULL,
  `tenant` varchar(110) DEFAULT NULL,
  `submitter` text DEFAULT NULL,
  `policy` longtext DEFAULT NULL,
  `claimed_at` varchar(27) DEFAULT NULL,
  `dispatched_at` varchar(27) DEFAULT NULL,
  `expires_at` varchar(27) DEFAULT NULL,
  `missed` int(11) DEFAULT NULL,
  `dispatch` bigint(20) DEFAULT NULL,
  `scheduler` bigint(20) DEFAULT NULL,
  `ready_at` varchar(27) DEFAULT NULL,
  `unknown_since` varchar(27) DEFAULT NULL,
  `fence` bigint(20) DEFAULT NULL,
  `owner` bigint(20) DEFAULT NULL,
  `begun_at` varchar(27) DEFAULT NULL,
  `retry_at` varchar(27) DEFAULT NULL,
  `cancel_reason` text DEFAULT NULL,
  `checkpoint` longtext DEFAULT NULL,
  `progress` text DEFAULT NULL,
  `errors` longtext DEFAULT NULL,
  `lineage` longtext DEFAULT NULL,
  `ended_at` varchar(27) DEFAULT NULL,
  `reason` text DEFAULT NULL,
  `result` longtext DEFAULT NULL,
  `limit_group` varchar(640) DEFAULT NULL,
  `backfill` text DEFAULT NULL,
  `app` varchar(110) DEFAULT NULL,
  `predecessor` varchar(36) DEFAULT NULL,
  `reported_death` text DEFAULT NULL,
  `reported_handler` varchar(255) DEFAULT NULL,
  `order_key` varchar(200) DEFAULT NULL,
  `waits_for` varchar(20) DEFAULT NULL,
  `promoted_at` varchar(27) DEFAULT NULL,
  `urgency` int(11) DEFAULT NULL,
  PRIMARY KEY (`job_id`,`scheduled_for`),
  KEY `rota_run_tenant` (`tenant`,`scheduled_for`,`job_id`),
  KEY `rota_run_ended` (`ended_at`),
  KEY `rota_run_held` (`waits_for`,`limit_group`,`due_at`),
  KEY `rota_run_state` (`state`,`ended_at`),
  KEY `rota_run_urgent` (`urgency`,`queue`,`ready_at`,`waits_for`),
  KEY `rota_run_ready` (`queue`,`ready_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_run` VALUES
('01a2ffa8-84af-7420-84c7-75d29b41e3cb','2027-01-10T12:52:43.838794Z','succeeded','dumped','echo','{\"value\":\"first\"}','2027-01-10T12:52:43.838794Z',0,0,1,0,0,NULL,NULL,NULL,'2027-01-10T12:52:43.981797Z','2027-01-10T12:52:43.981797Z',NULL,0,1,1,NULL,NULL,2,2,'2027-01-10T12:52:44.176148Z',NULL,NULL,NULL,NULL,NULL,NULL,'2027-01-10T12:52:44.227267Z',NULL,'\"first\"',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2ffa8-8b8f-7643-a003-57bdee6f37e4','2027-01-10T12:52:45.673879Z','succeeded','dumped','echo','{\"value\":\"Zoë 日本 \'\\\\ %s\"}','2027-01-10T12:52:45.673879Z',0,0,1,0,0,NULL,NULL,NULL,'2027-01-10T12:52:46.188979Z','2027-01-10T12:52:46.188979Z',NULL,0,3,1,NULL,NULL,4,2,'2027-01-10T12:52:46.267078Z',NULL,NULL,NULL,NULL,NULL,NULL,'2027-01-10T12:52:46.288142Z',NULL,'\"Zoë 日本 \'\\\\ %s\"',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2ffa8-8ec4-7644-9237-d67bf71e8137','2027-01-10T12:52:46.405060Z','dead','dumped','fails','{}','2027-01-10T12:52:46.405060Z',0,0,1,0,0,'acme',NULL,NULL,'2027-01-10T12:52:47.293412Z','2027-01-10T12:52:47.293412Z',NULL,0,5,1,NULL,NULL,6,2,'2027-01-10T12:52:47.372836Z',NULL,NULL,NULL,NULL,'[{\"attempt\": 1, \"type\": \"NoRetry\", \"message\": \"not yet\", \"traceback\": \"Traceback (most recent call last):\\n  File \\\"/srv/app/dumped_app.py\\\", line 24, in fails\\n    raise rota.NoRetry(\\\"not yet\\\")\\nrota.sched.handlers.exceptions.NoRetry: not yet\\n\", \"at\": \"2027-01-10T12:52:47.494206Z\"}]',NULL,'2027-01-10T12:52:47.494206Z','not yet',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2ffa8-93d5-7645-b502-08f094f969b8','2027-01-10T12:52:47.702316Z','retrying','dumped','retries','{}','2027-01-10T12:52:47.702316Z',0,0,1,0,0,NULL,NULL,NULL,'2027-01-10T12:52:48.387011Z','2027-01-10T12:52:48.387011Z',NULL,0,NULL,1,'2027-01-13T12:52:48.586217Z',NULL,NULL,NULL,'2027-01-10T12:52:48.444947Z','2027-01-13T12:52:48.586217Z',NULL,'3',NULL,'[{\"attempt\": 1, \"type\": \"RetryAfter\", \"message\": \"asked to wait 3d\", \"traceback\": \"Traceback (most recent call last):\\n  File \\\"/srv/app/dumped_app.py\\\", line 32, in retries\\n    raise rota.RetryAfter(3 * 86_400)\\nrota.sched.handlers.exceptions.RetryAfter: asked to wait 3d\\n\", \"at\": \"2027-01-10T12:52:48.586217Z\"}]',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2ffa8-9819-7646-9b0f-089e588194eb','2027-01-10T12:52:48.796146Z','running','dumped','hangs','{}','2027-01-10T12:52:48.796146Z',0,0,1,0,0,NULL,NULL,NULL,'2027-01-10T12:52:49.448587Z','2027-01-10T12:52:49.448587Z',NULL,0,10,1,NULL,NULL,11,2,'2027-01-10T12:52:49.527056Z',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2ffa8-9bcc-7647-a9fb-c8f59bd3e323','2027-01-10T12:52:49.741426Z','waiting','idle','echo','{\"value\":\"queued\"}','2027-01-10T12:52:49.741426Z',0,0,0,0,0,NULL,NULL,NULL,'2027-01-10T12:52:50.541305Z','2027-01-10T12:52:50.541305Z',NULL,0,12,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2ffa8-a0a4-764d-a378-84431c65ec11','2027-01-10T12:52:50.981197Z','sleeping','dumped','waits','{}','2027-01-10T12:52:50.981197Z',0,0,0,0,0,NULL,NULL,NULL,'2027-01-10T12:52:51.689446Z','2027-01-10T12:52:51.689446Z',NULL,0,NULL,1,NULL,NULL,NULL,NULL,'2027-01-10T12:52:51.807415Z',NULL,NULL,NULL,NULL,'[{\"attempt\": 1, \"type\": \"Sleep\", \"message\": \"its handler waits for signal \'go\'\", \"interruption\": true, \"at\": \"2027-01-10T12:52:52.098988Z\"}]',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'signal',NULL,NULL),
('01a2ffa8-a617-764e-a49a-a7f267edbecc','2027-01-10T12:52:52.386523Z','dead','dumped','fails','{}','2027-01-10T12:52:52.838328Z',0,0,1,0,0,NULL,NULL,NULL,'2027-01-10T12:52:52.838328Z','2027-01-10T12:52:52.838328Z',NULL,0,15,1,NULL,NULL,16,2,'2027-01-10T12:52:52.900119Z',NULL,NULL,NULL,NULL,'[{\"attempt\": 1, \"type\": \"NoRetry\", \"message\": \"not yet\", \"traceback\": \"Traceback (most recent call last):\\n  File \\\"/srv/app/dumped_app.py\\\", line 24, in fails\\n    raise rota.NoRetry(\\\"not yet\\\")\\nrota.sched.handlers.exceptions.NoRetry: not yet\\n\", \"at\": \"2027-01-10T12:52:52.931550Z\"}]',NULL,'2027-01-10T12:52:52.931550Z','not yet',NULL,NULL,NULL,NULL,NULL,NULL,NULL,'line',NULL,NULL,NULL);
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_run_checkpoint` (
  `job_id` varchar(36) NOT NULL,
  `scheduled_for` varchar(27) NOT NULL,
  `value` longtext NOT NULL,
  PRIMARY KEY (`job_id`,`scheduled_for`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_run_checkpoint` VALUES
('01a2ffa8-93d5-7645-b502-08f094f969b8','2027-01-10T12:52:47.702316Z','3');
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_run_start` (
  `job_id` varchar(36) NOT NULL,
  `scheduled_for` varchar(27) NOT NULL,
  `attempt` int(11) NOT NULL,
  PRIMARY KEY (`job_id`,`scheduled_for`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_served` (
  `queue` varchar(110) NOT NULL,
  `app` varchar(110) NOT NULL,
  `seen_at` varchar(27) NOT NULL,
  PRIMARY KEY (`queue`,`app`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_served` VALUES
('dumped','dumped','2027-01-10T12:52:42.582782Z');
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_signal` (
  `job_id` varchar(36) NOT NULL,
  `signal_key` varchar(200) NOT NULL,
  `signal_name` varchar(200) NOT NULL,
  `value` longtext NOT NULL,
  `sent_at` varchar(27) NOT NULL,
  `sent_by` text NOT NULL,
  `checked_at` varchar(27) NOT NULL,
  `scheduled_for` varchar(27) DEFAULT NULL,
  `taken_by` varchar(200) DEFAULT NULL,
  `start` longtext DEFAULT NULL,
  `follows` tinyint(1) DEFAULT NULL,
  `founder` tinyint(1) DEFAULT NULL,
  `number` bigint(20) DEFAULT NULL,
  PRIMARY KEY (`job_id`,`signal_key`),
  KEY `rota_signal_checked` (`checked_at`),
  KEY `rota_signal_latest` (`job_id`,`sent_at`,`number`),
  KEY `rota_signal_next` (`job_id`,`taken_by`,`signal_name`,`sent_at`,`signal_key`),
  KEY `rota_signal_unread` (`follows`,`taken_by`,`job_id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_step` (
  `job_id` varchar(36) NOT NULL,
  `scheduled_for` varchar(27) NOT NULL,
  `step_name` varchar(200) NOT NULL,
  `number` bigint(20) NOT NULL,
  `begun_at` varchar(27) NOT NULL,
  `checked_at` varchar(27) NOT NULL,
  `ended_at` varchar(27) DEFAULT NULL,
  `result` longtext DEFAULT NULL,
  `until` varchar(27) DEFAULT NULL,
  `signals` longtext DEFAULT NULL,
  `signal_name` varchar(200) DEFAULT NULL,
  `outcome_number` bigint(20) DEFAULT NULL,
  `after_outcome` bigint(20) DEFAULT NULL,
  `call_of` varchar(200) DEFAULT NULL,
  `error` text DEFAULT NULL,
  `attempts` int(11) DEFAULT NULL,
  `checkpoint` longtext DEFAULT NULL,
  `call_id` varchar(36) DEFAULT NULL,
  `fingerprints` longtext DEFAULT NULL,
  `timed_out` tinyint(1) DEFAULT NULL,
  `waits_for` varchar(20) DEFAULT NULL,
  PRIMARY KEY (`job_id`,`scheduled_for`,`step_name`),
  KEY `rota_step_checked` (`checked_at`),
  KEY `rota_step_call` (`call_id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_step` VALUES
('01a2ffa8-a0a4-764d-a378-84431c65ec11','2027-01-10T12:52:50.981197Z','first',1,'2027-01-10T12:52:51.940532Z','2027-01-10T12:52:51.940532Z','2027-01-10T12:52:51.940659Z','false',NULL,NULL,NULL,1,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2ffa8-a0a4-764d-a378-84431c65ec11','2027-01-10T12:52:50.981197Z','go',2,'2027-01-10T12:52:51.981018Z','2027-01-10T12:52:51.981018Z',NULL,NULL,NULL,'[\"go\"]',NULL,NULL,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'signal');
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_store` (
  `id` varchar(36) NOT NULL,
  `version` int(11) NOT NULL,
  `swept_at` varchar(27) DEFAULT NULL,
  `scanned_at` varchar(27) DEFAULT NULL,
  `kept_at` varchar(27) DEFAULT NULL,
  `keep_s` float DEFAULT NULL,
  `keep_set_at` varchar(27) DEFAULT NULL,
  PRIMARY KEY (`id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_store` VALUES
('6df21bf7-2274-44c2-bc75-52ac0c287fb1',6,'2027-01-10T12:52:51.832628Z','2027-01-10T12:52:41.580362Z','2027-01-10T12:52:42.031334Z',1209600,NULL);
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_stream` (
  `job_id` varchar(36) NOT NULL,
  `scheduled_for` varchar(27) NOT NULL,
  `position` bigint(20) NOT NULL,
  `kind` text NOT NULL,
  `source` text NOT NULL,
  `value` longtext NOT NULL,
  `checked_at` varchar(27) DEFAULT NULL,
  PRIMARY KEY (`job_id`,`scheduled_for`,`position`),
  KEY `rota_stream_checked` (`checked_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_watch` (
  `job_id` varchar(36) NOT NULL,
  `extra` varchar(27) NOT NULL,
  `policy` longtext NOT NULL,
  `due_at` varchar(27) NOT NULL,
  `since` varchar(27) NOT NULL,
  `low_at` varchar(27) NOT NULL,
  `judged_at` varchar(27) DEFAULT NULL,
  PRIMARY KEY (`job_id`,`extra`),
  KEY `rota_watch_due` (`due_at`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_watch` VALUES
('01a2ffa8-a9c9-7650-9a9c-06338903277f','','{\"deadline\": 3600.0}','2090-03-02T01:00:00.000000Z','2027-01-10T12:52:53.330998Z','2027-01-10T12:52:53.330998Z',NULL);
