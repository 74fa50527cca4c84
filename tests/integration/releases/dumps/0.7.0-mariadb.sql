/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_access` (
  `id` varchar(36) NOT NULL,
  `username` varchar(255) NOT NULL,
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
  `id` varchar(36) NOT NULL,
  `memories` longtext NOT NULL,
  PRIMARY KEY (`id`)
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
INSERT INTO `rota_event` VALUES
(17,'run.dead','2027-01-08T15:55:06.761933Z','dumped','01a2f602-c331-7ae7-aee0-37489cbd3ad5','2027-01-08T15:55:05.911136Z',NULL,'fails',NULL,1,'not yet');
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
  `id` varchar(36) NOT NULL,
  `request` text NOT NULL,
  PRIMARY KEY (`job_id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_former_name` (
  `id` varchar(36) NOT NULL,
  `job_id` varchar(36) NOT NULL,
  `until` varchar(27) NOT NULL,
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
('echo','dumped','dumped','{\"type\": \"object\", \"properties\": {\"value\": {\"type\": \"string\"}}, \"required\": [\"value\"], \"additionalProperties\": false}','{\"retry\": {\"attempts\": 5, \"base\": 2.0, \"cap\": 3600.0}}','2027-01-08T15:54:58.001735Z','[{\"limit\": null, \"since\": \"2027-01-08T15:54:57.971987Z\", \"members\": [2], \"on_dead\": null}]'),
('fails','dumped','dumped','{\"type\": \"object\", \"properties\": {}, \"required\": [], \"additionalProperties\": false}','{\"retry\": {\"attempts\": 5, \"base\": 2.0, \"cap\": 3600.0}}','2027-01-08T15:54:58.001735Z','[{\"limit\": null, \"since\": \"2027-01-08T15:54:57.971987Z\", \"members\": [2], \"on_dead\": null}]'),
('gathers','dumped','dumped','{\"type\": \"object\", \"properties\": {}, \"required\": [], \"additionalProperties\": false}','{\"retry\": {\"attempts\": 5, \"base\": 2.0, \"cap\": 3600.0}}','2027-01-08T15:54:58.001735Z','[{\"limit\": null, \"since\": \"2027-01-08T15:54:57.971987Z\", \"members\": [2], \"on_dead\": null}]'),
('hangs','dumped','dumped','{\"type\": \"object\", \"properties\": {}, \"required\": [], \"additionalProperties\": false}','{\"retry\": {\"attempts\": 5, \"base\": 2.0, \"cap\": 3600.0}}','2027-01-08T15:54:58.001735Z','[{\"limit\": null, \"since\": \"2027-01-08T15:54:57.971987Z\", \"members\": [2], \"on_dead\": null}]'),
('retries','dumped','dumped','{\"type\": \"object\", \"properties\": {}, \"required\": [], \"additionalProperties\": false}','{\"retry\": {\"attempts\": 5, \"base\": 2.0, \"cap\": 3600.0}}','2027-01-08T15:54:58.001735Z','[{\"limit\": null, \"since\": \"2027-01-08T15:54:57.971987Z\", \"members\": [2], \"on_dead\": null}]'),
('waits','dumped','dumped','{\"type\": \"object\", \"properties\": {}, \"required\": [], \"additionalProperties\": false}','{\"retry\": {\"attempts\": 5, \"base\": 2.0, \"cap\": 3600.0}}','2027-01-08T15:54:58.001735Z','[{\"limit\": null, \"since\": \"2027-01-08T15:54:57.971987Z\", \"members\": [2], \"on_dead\": null}]');
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_job` (
  `id` varchar(36) NOT NULL,
  `queue` varchar(110) NOT NULL,
  `handler` varchar(255) NOT NULL,
  `args` longtext NOT NULL,
  `scheduled_for` varchar(27) NOT NULL,
  `next_run_at` varchar(27) NOT NULL,
  `created_at` varchar(27) NOT NULL,
  `recurring` tinyint(1) NOT NULL,
  `paused` tinyint(1) NOT NULL,
  `held` tinyint(1) NOT NULL,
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
  `paused_by` text DEFAULT NULL,
  `paused_reason` text DEFAULT NULL,
  `paused_at` varchar(27) DEFAULT NULL,
  `members_paused` tinyint(1) DEFAULT NULL,
  `changes` longtext DEFAULT NULL,
  `needs` varchar(20) DEFAULT NULL,
  `missed` int(11) DEFAULT NULL,
  PRIMARY KEY (`id`),
  UNIQUE KEY `rota_job_name` (`name`),
  KEY `rota_job_due` (`queue`,`recurring`,`paused`,`held`,`next_run_at`),
  CONSTRAINT `rota_job_waits_for_others` CHECK (`needs` is null or `next_run_at` = '9999-12-30T00:00:00.000000Z')
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_job` VALUES
('01a2f602-be93-7ae1-9fc3-a1b88018b6c1','dumped','echo','{\"value\":\"Zoë 日本 \'\\\\ %s\"}','2090-03-01T00:00:00.000000Z','2090-03-01T00:00:00.000000Z','2027-01-08T15:55:04.723728Z',0,0,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2f602-beae-7ae2-8fec-1ba80601363c','dumped','echo','{\"value\":\"paused\"}','2090-03-01T00:00:00.000000Z','2090-03-01T00:00:00.000000Z','2027-01-08T15:55:04.751414Z',0,1,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'ada@laptop','wait','2027-01-08T15:55:04.792862Z',NULL,'[{\"id\": \"01a2f602-becc-7ae3-a2af-1664d5e69b57\", \"did\": \"paused\", \"by\": \"ada@laptop\", \"reason\": \"wait\", \"at\": \"2027-01-08T15:55:04.786458Z\", \"version\": 1}]',NULL,NULL),
('01a2f602-bf1b-7ae4-a653-047163bae935','dumped','echo','{\"value\":\"nightly\"}','2028-02-29T01:30:00.000000Z','2028-02-29T01:30:00.000000Z','2027-01-08T15:55:04.859646Z',1,0,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'{\"cron\": \"30 2 29 2 *\", \"tz\": \"Europe/Paris\"}','nightly','0be1173fdadc64538f0ec38246179d7e9a460a0b089fa1f4a8b66bb0872a4f15',NULL,'2026f 3600',NULL,NULL,NULL,NULL,NULL,NULL,NULL,0),
('01a2f602-bf24-7ae5-9e0e-8d86adc1c7b2','dumped','gathers','{}','2027-01-08T15:55:04.871688Z','9999-12-30T00:00:00.000000Z','2027-01-08T15:55:04.871688Z',0,0,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'success',NULL),
('01a2f602-c70c-7ae8-a68f-d614d0358bda','dumped','echo','{\"value\":\"second\"}','2027-01-08T15:55:06.894675Z','9999-12-29T00:00:00.000000Z','2027-01-08T15:55:06.894675Z',0,0,0,1,NULL,NULL,NULL,'line',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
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
  `id` varchar(36) NOT NULL,
  `job_id` varchar(36) NOT NULL,
  `request` text NOT NULL,
  `until` varchar(27) NOT NULL,
  PRIMARY KEY (`id`),
  KEY `rota_key_until` (`until`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_key` VALUES
('01a5c7e7b5e7cc9cb38c10d4edf4a5dff844','01a2f602-be93-7ae1-9fc3-a1b88018b6c1','853145b9511e8292cb91c0bdacb08b2fe39052e4f0cc0a215390f8d489ef4032','2027-01-15T15:55:04.723728Z'),
('1860b116369919f5d922f9ff544399f86405','01a2f602-b291-7ade-82b8-4f420e008a19','aac5c1471ed160abbfb14d315b3ce46947f7fa224605b4ef4fe4c696bffbf30c','2027-01-15T15:55:01.649388Z'),
('3cd17d61d5492020e7c55aac6aa618e36ffa','01a2f602-bf31-7ae6-accd-4e672a2d667a','fe80d11d215bf2347b08e1f1799992dab1dd40e5a0e8fafc8493a8deb9b962dc','2027-01-15T15:55:04.881940Z'),
('3f178d0c63f2df8630446b5290b9631b1b3f','01a2f602-ba83-7ae0-baf5-09e9bac9d805','622b658a2d491ab54f7fe2743ce9014b91ae16895fe8aa570bb373919c90ed5b','2027-01-15T15:55:03.683510Z'),
('4aaaabd5c3d8d1ecc2aac29aee4bb0c3469a','01a2f602-c70c-7ae8-a68f-d614d0358bda','2b8117716b1533fda9c7e38ea0241f7f3acfbfe49495e1dace9e0525627166f9','2027-01-15T15:55:06.894675Z'),
('81ff3b0fd807faca8632f9dbef743f75e0dc','01a2f602-bf24-7ae5-9e0e-8d86adc1c7b2','29b9985e6797b75d68907e855f00b50cbd6b8fad82f5af8648b50cc554fa7caf','2027-01-15T15:55:04.871688Z'),
('894b8bc017d083a9afbcd5325849ec68f379','01a2f602-beae-7ae2-8fec-1ba80601363c','a1d9d65869ff8ec3a16c3a3cc46af336064d9033a0ac1e734fd3ef425a15b3cf','2027-01-15T15:55:04.751414Z'),
('a1af030231ca2fd20ecf30c5294baf8f6932','01a2f602-a788-7311-ac26-dc6231c3989a','79841a3980c305906cf305367f570f0119f3211bcffe67e25018a85c962c15de','2027-01-15T15:54:58.825092Z'),
('b1ded297fb32ca559f57544bc21488cc3ee0','01a2f602-b705-7adf-96cd-e42f418ccd41','bdcaeff0681fca19fc8454ed15d8686b66eb39c575cdcdb34963e1e93d378bae','2027-01-15T15:55:02.789957Z'),
('bca0257985b642ef3f4623cc55471bc772cb','01a2f602-ae9d-7add-8adb-57bfe1092cfd','6493ce22be70e3495e7384b2bceda79b557efbba38e8292e819e184bff9ad367','2027-01-15T15:55:00.637900Z'),
('e5531feff771f9f58e7fc8e39326cc39795e','01a2f602-ac10-7adc-b82e-4a97842d863d','39c8f6f093a669237e81b6884d890ed394623e42dec4e181c9e92b2973168f3f','2027-01-15T15:55:00.133032Z'),
('fe5a331faa7d3f7ca382eabe074e235ec635','01a2f602-c331-7ae7-aee0-37489cbd3ad5','2b0b3db182d88604258cea60bbd162365da6137d38d6bd80afcc01d7432ed746','2027-01-15T15:55:05.911136Z');
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_key_runner` (
  `id` varchar(36) NOT NULL,
  `job_id` varchar(36) NOT NULL,
  PRIMARY KEY (`id`)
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
  `rules` longtext NOT NULL,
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
CREATE TABLE `rota_mailbox_letter` (
  `id` bigint(20) NOT NULL AUTO_INCREMENT,
  `lease` varchar(36) NOT NULL,
  `until` varchar(27) NOT NULL,
  `body` longtext NOT NULL,
  PRIMARY KEY (`id`),
  KEY `rota_mailbox_letter_lease` (`lease`,`until`)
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
(1,'scheduler','live','host',7763,15,'2027-01-08T15:54:57.531483Z','2027-01-08T15:55:03.075104Z',8,'{\"day\": \"2027-01-08\", \"ended\": {}, \"superseded\": {}, \"republished\": {}, \"lag\": {\"schedule\": {}, \"queue\": {}, \"start\": {}, \"run\": {}}, \"minutes\": {}, \"highest\": 8, \"broker\": {\"name\": \"RabbitMQ (vhost \'rota_test_a60833682429\')\", \"process\": \"process 7763 on host\", \"key\": \"c98ac1c15a158157\", \"id\": \"54718259\", \"rank\": 1, \"read\": 1}, \"zones\": \"2026f\", \"degraded\": [], \"causes\": {}, \"queues\": {\"dumped\": {\"ready\": 0, \"consumers\": 1, \"capped\": false}}, \"connections\": 6, \"parked\": 0, \"unconfirmed\": 0, \"clock_s\": 0.0}','0.7.0',NULL,NULL),
(2,'worker','live','host',7764,15,'2027-01-08T15:54:57.952398Z','2027-01-08T15:55:03.530037Z',0,'{\"day\": \"2027-01-08\", \"ended\": {\"succeeded\": 2, \"dead\": 1, \"retry\": 1}, \"superseded\": {}, \"republished\": {}, \"lag\": {\"schedule\": {\"40\": 1, \"37\": 1, \"42\": 2}, \"queue\": {\"26\": 1, \"20\": 2, \"21\": 1}, \"start\": {\"40\": 1, \"37\": 1, \"42\": 2}, \"run\": {\"2\": 1, \"7\": 1, \"0\": 1, \"23\": 1}}, \"minutes\": {\"29990394\": [1, 0, 0.695], \"29990395\": [2, 1, 0.956]}, \"highest\": 0, \"broker\": {\"name\": \"RabbitMQ (vhost \'rota_test_a60833682429\')\", \"process\": \"process 7764 on host\", \"key\": \"b83f8cd7abc6df32\", \"id\": \"54718259\", \"rank\": 1, \"read\": 1}, \"zones\": \"2026f\", \"degraded\": [], \"causes\": {}, \"running\": 0, \"run_s\": {\"dumped\": 0.0007374281581134151}, \"connections\": 4, \"held\": 0, \"serves\": [\"dumped\"], \"clock_s\": 0.0}','0.7.0',NULL,'{\"app\": \"dumped\", \"handlers\": \"eJyrVkpNzshXsoqONrK0tDQwtjTQMdAxjNWBcU3B3FgdpbTEzJxiJHWmOrpGOoY6uoZAAqqkKLWkKDMVTRFI3sgYpKAWANUIGy0=\", \"delays\": \"eJyrVkopzS1ITVGyijaytLQ0MLY00TGzNNWBckx1LE3NYmsBziYJ1Q==\"}');
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_migration` (
  `version_num` varchar(32) NOT NULL,
  PRIMARY KEY (`version_num`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_migration` VALUES
('0021');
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
  KEY `rota_need_checked` (`checked_at`),
  KEY `rota_need_member` (`member`),
  KEY `rota_need_open` (`outcome`,`waiter`,`place`,`member`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_need` VALUES
('01a2f602-bf24-7ae5-9e0e-8d86adc1c7b2',0,'01a2f602-ac10-7adc-b82e-4a97842d863d',0,'succeeded',NULL,'\"Zoë 日本 \'\\\\ %s\"','2027-01-08T15:55:04.879787Z',0,0),
('01a2f602-bf24-7ae5-9e0e-8d86adc1c7b2',1,'01a2f602-ae9d-7add-8adb-57bfe1092cfd',0,NULL,NULL,NULL,NULL,0,0);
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
('01a2f602-c331-7ae7-aee0-37489cbd3ad5','line',1000000,0,1),
('01a2f602-c70c-7ae8-a68f-d614d0358bda','line',2000000,0,0);
/*!40101 SET @saved_cs_client     = @@character_set_client */;
/*!40101 SET character_set_client = utf8mb4 */;
CREATE TABLE `rota_queue` (
  `name` varchar(110) NOT NULL,
  `paused` tinyint(1) NOT NULL,
  `cap` int(11) NOT NULL,
  `paused_by` text DEFAULT NULL,
  `paused_reason` text DEFAULT NULL,
  `paused_at` varchar(27) DEFAULT NULL,
  PRIMARY KEY (`name`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_queue` VALUES
('dumped',0,20000,NULL,NULL,NULL),
('idle',0,20000,NULL,NULL,NULL);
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
  KEY `rota_recipient_job` (`job_id`),
  KEY `rota_recipient_due` (`due_at`)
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
  `dispatch` bigint(20) NOT NULL,
  `audits` int(11) NOT NULL,
  `attempt` int(11) NOT NULL,
  `losses` int(11) NOT NULL,
  `cancel_requested` tinyint(1) NOT NULL,
  `goes_on` tinyint(1) NOT NULL,
  `tenant` varchar(110) DEFAULT NULL,
  `submitter` text DEFAULT NULL,
  `policy` longtext DEFAULT NULL,
  `claimed_at` varchar(27) DEFAULT NULL,
  `dispatched_at` varchar(27) DEFAULT NULL,
  `expires_at` varchar(27) DEFAULT NULL,
  `missed` int(11) DEFAULT NULL,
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
  `limits` varchar(640) DEFAULT NULL,
  `backfill` text DEFAULT NULL,
  `paused_by` text DEFAULT NULL,
  `paused_reason` text DEFAULT NULL,
  `paused_at` varchar(27) DEFAULT NULL,
  `app` varchar(110) DEFAULT NULL,
  `predecessor` varchar(36) DEFAULT NULL,
  `reported_death` text DEFAULT NULL,
  `reported_handler` varchar(255) DEFAULT NULL,
  `order_key` varchar(200) DEFAULT NULL,
  PRIMARY KEY (`job_id`,`scheduled_for`),
  KEY `rota_run_state` (`state`,`ended_at`),
  KEY `rota_run_held` (`state`,`limits`,`due_at`),
  KEY `rota_run_ready` (`queue`,`ready_at`),
  KEY `rota_run_ended` (`ended_at`),
  KEY `rota_run_goes_on` (`goes_on`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_run` VALUES
('01a2f602-a788-7311-ac26-dc6231c3989a','2027-01-08T15:54:58.825092Z','succeeded','dumped','echo','{\"value\":\"first\"}','2027-01-08T15:54:58.825092Z',0,1,0,1,0,0,0,NULL,NULL,NULL,'2027-01-08T15:54:59.465537Z','2027-01-08T15:54:59.465537Z',NULL,0,1,NULL,NULL,2,2,'2027-01-08T15:54:59.520330Z',NULL,NULL,NULL,NULL,NULL,NULL,'2027-01-08T15:54:59.533305Z',NULL,'\"first\"',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2f602-ac10-7adc-b82e-4a97842d863d','2027-01-08T15:55:00.133032Z','succeeded','dumped','echo','{\"value\":\"Zoë 日本 \'\\\\ %s\"}','2027-01-08T15:55:00.133032Z',0,3,0,1,0,0,0,NULL,NULL,NULL,'2027-01-08T15:55:00.524812Z','2027-01-08T15:55:00.524812Z',NULL,0,1,NULL,NULL,4,2,'2027-01-08T15:55:00.543921Z',NULL,NULL,NULL,NULL,NULL,NULL,'2027-01-08T15:55:00.552167Z',NULL,'\"Zoë 日本 \'\\\\ %s\"',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2f602-ae9d-7add-8adb-57bfe1092cfd','2027-01-08T15:55:00.637900Z','dead','dumped','fails','{}','2027-01-08T15:55:00.637900Z',0,5,0,1,0,0,0,'acme',NULL,NULL,'2027-01-08T15:55:01.555522Z','2027-01-08T15:55:01.555522Z',NULL,0,1,NULL,NULL,6,2,'2027-01-08T15:55:01.575648Z',NULL,NULL,NULL,NULL,'[{\"attempt\": 1, \"type\": \"NoRetry\", \"message\": \"not yet\", \"traceback\": \"Traceback (most recent call last):\\n  File \\\"/srv/app/dumped_app.py\\\", line 24, in fails\\n    raise rota.NoRetry(\\\"not yet\\\")\\nrota.sched.handlers.exceptions.NoRetry: not yet\\n\", \"at\": \"2027-01-08T15:55:01.607801Z\"}]',NULL,'2027-01-08T15:55:01.607801Z','not yet',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2f602-b291-7ade-82b8-4f420e008a19','2027-01-08T15:55:01.649388Z','retrying','dumped','retries','{}','2027-01-08T15:55:01.649388Z',0,0,0,1,0,0,0,NULL,NULL,NULL,'2027-01-08T15:55:02.588520Z','2027-01-08T15:55:02.588520Z',NULL,0,1,'2027-01-11T15:55:02.648501Z',NULL,NULL,NULL,'2027-01-08T15:55:02.605349Z','2027-01-11T15:55:02.648501Z',NULL,'3',NULL,'[{\"attempt\": 1, \"type\": \"RetryAfter\", \"message\": \"failed, next attempt in 3d\", \"traceback\": \"Traceback (most recent call last):\\n  File \\\"/srv/app/dumped_app.py\\\", line 32, in retries\\n    raise rota.RetryAfter(3 * 86_400)\\nrota.sched.handlers.exceptions.RetryAfter: failed, next attempt in 3d\\n\", \"at\": \"2027-01-08T15:55:02.648501Z\"}]',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2f602-b705-7adf-96cd-e42f418ccd41','2027-01-08T15:55:02.789957Z','running','dumped','hangs','{}','2027-01-08T15:55:02.789957Z',0,10,0,1,0,0,0,NULL,NULL,NULL,'2027-01-08T15:55:03.615688Z','2027-01-08T15:55:03.615688Z',NULL,0,1,NULL,NULL,11,2,'2027-01-08T15:55:03.632635Z',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2f602-ba83-7ae0-baf5-09e9bac9d805','2027-01-08T15:55:03.683510Z','waiting','idle','echo','{\"value\":\"queued\"}','2027-01-08T15:55:03.683510Z',0,12,0,0,0,0,0,NULL,NULL,NULL,'2027-01-08T15:55:04.641920Z','2027-01-08T15:55:04.641920Z',NULL,0,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2f602-bf31-7ae6-accd-4e672a2d667a','2027-01-08T15:55:04.881940Z','retrying','dumped','waits','{}','9999-12-01T00:00:00.000000Z',0,0,0,0,0,0,0,NULL,NULL,NULL,'9999-12-01T00:00:00.000000Z','2027-01-08T15:55:05.687242Z',NULL,0,1,'9999-12-01T00:00:00.000000Z',NULL,NULL,NULL,'2027-01-08T15:55:05.704100Z','9999-12-01T00:00:00.000000Z',NULL,NULL,NULL,'[{\"attempt\": 1, \"type\": \"Sleep\", \"message\": \"its handler waits for signal \'go\'\", \"interruption\": true, \"at\": \"2027-01-08T15:55:05.790035Z\"}]',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2f602-c331-7ae7-aee0-37489cbd3ad5','2027-01-08T15:55:05.911136Z','dead','dumped','fails','{}','2027-01-08T15:55:06.723575Z',0,15,0,1,0,0,0,NULL,NULL,NULL,'2027-01-08T15:55:06.723575Z','2027-01-08T15:55:06.723575Z',NULL,0,1,NULL,NULL,16,2,'2027-01-08T15:55:06.754715Z',NULL,NULL,NULL,NULL,'[{\"attempt\": 1, \"type\": \"NoRetry\", \"message\": \"not yet\", \"traceback\": \"Traceback (most recent call last):\\n  File \\\"/srv/app/dumped_app.py\\\", line 24, in fails\\n    raise rota.NoRetry(\\\"not yet\\\")\\nrota.sched.handlers.exceptions.NoRetry: not yet\\n\", \"at\": \"2027-01-08T15:55:06.761933Z\"}]',NULL,'2027-01-08T15:55:06.761933Z','not yet',NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,'line');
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
('01a2f602-b291-7ade-82b8-4f420e008a19','2027-01-08T15:55:01.649388Z','3');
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
('dumped','dumped','2027-01-08T15:54:58.001735Z');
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
  PRIMARY KEY (`job_id`,`signal_key`),
  KEY `rota_signal_unread` (`follows`,`taken_by`,`job_id`),
  KEY `rota_signal_checked` (`checked_at`)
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
  `turn` bigint(20) DEFAULT NULL,
  `after_turn` bigint(20) DEFAULT NULL,
  `call_of` varchar(200) DEFAULT NULL,
  `error` text DEFAULT NULL,
  `attempts` int(11) DEFAULT NULL,
  `checkpoint` longtext DEFAULT NULL,
  `call_id` varchar(36) DEFAULT NULL,
  `fingerprints` longtext DEFAULT NULL,
  `tied` tinyint(1) DEFAULT NULL,
  `timed_out` tinyint(1) DEFAULT NULL,
  `tasks` text DEFAULT NULL,
  PRIMARY KEY (`job_id`,`scheduled_for`,`step_name`),
  KEY `rota_step_checked` (`checked_at`),
  KEY `rota_step_call` (`call_id`)
) ENGINE=InnoDB DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
/*!40101 SET character_set_client = @saved_cs_client */;
INSERT INTO `rota_step` VALUES
('01a2f602-bf31-7ae6-accd-4e672a2d667a','2027-01-08T15:55:04.881940Z','first',1,'2027-01-08T15:55:05.735383Z','2027-01-08T15:55:05.735383Z','2027-01-08T15:55:05.735512Z','false',NULL,NULL,NULL,1,0,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL),
('01a2f602-bf31-7ae6-accd-4e672a2d667a','2027-01-08T15:55:04.881940Z','go',2,'2027-01-08T15:55:05.747943Z','2027-01-08T15:55:05.747943Z',NULL,NULL,'9999-12-01T00:00:00.000000Z','[\"go\"]',NULL,NULL,1,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL,NULL);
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
('e16cf842-0667-45d4-89d6-b91e74dca465',5,'2027-01-08T15:55:02.615106Z','2027-01-08T15:54:57.559044Z','2027-01-08T15:54:57.717458Z',1209600,NULL);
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
