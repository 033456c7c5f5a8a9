# Made by `highwater monitoring alerts`. The brokers of one cluster must have one job of their own.
groups:
  - name: highwater
    rules:
      - alert: HighwaterLinkDown
        expr: "max by (job, from, to) (max_over_time(highwater_link_condition[1m])) >= 2"
        for: 2m
        labels:
          severity: warning
          code: link-down
        annotations:
          summary: "A link between brokers is down or slow{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The calls of a broker to another one that runs get no answer, or take far longer than other calls. The cluster avoids the link, so replicas may be out of sync, and a broker may be fenced."
          remedy: "Repair the network between these brokers: look for a firewall rule, a stale DNS record, lost packets, or a link that loses only large packets. If all these links have one broker in common, look at its processor and its disk, too. Do not remove a broker: the cluster is whole again by itself when the link works."
          documentation: "docs/operating/FAILURES.md#a-link-or-a-disk-fails"
      - alert: HighwaterDiskDown
        expr: "max by (job, broker) (max_over_time(highwater_disk_condition[1m])) >= 2"
        for: 2m
        labels:
          severity: warning
          code: disk-down
        annotations:
          summary: "A disk hangs or is slow{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The disk of a broker does not complete a sync, or takes far longer than those of the others. It also completes little work, unlike a disk that is merely busy (`disk-at-limit`). Other replicas take over its partitions. Writes to partitions without such a replica may wait."
          remedy: "Check the disk, its connection, and the other programs that use it; the kernel's log may name the cause. The broker is used again by itself when the disk works."
          command: "highwater node list"
          documentation: "docs/operating/FAILURES.md#a-link-or-a-disk-fails"
      - alert: HighwaterNoController
        expr: "sum by (job) (highwater_controller_active) != 1"
        for: 1m
        labels:
          severity: critical
          code: no-controller
        annotations:
          summary: "There is no controller{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "No leader is elected and no topic is created, and brokers stop serving clients when their leases expire."
          remedy: "Start the missing brokers, or repair the network between them: a majority of the voters must reach each other. A broker whose volume is not mounted has no vote, and its `/readyz` says what it waits for."
          command: "highwater node list"
          documentation: "docs/operating/REPAIRS.md#quorum-lost"
      - alert: HighwaterBrokerDown
        expr: "highwater_brokers_fenced > 0"
        for: 2m
        labels:
          severity: warning
          code: broker-down
        annotations:
          summary: "A broker is down{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The controller has fenced a broker, which has stopped, is starting, or sends no heartbeats."
          remedy: "Start the broker, or look at its log. If it waits for its data directory, mount its own volume. If it runs, repair the link or the disk that `link-down` or `disk-down` names. Remove it only if it does not run and will not come back."
          command: "highwater node list"
          documentation: "docs/operating/FAILURES.md#what-repairs-itself"
      - alert: HighwaterBrokerUnreachable
        expr: "up == 0 and on (job, instance) last_over_time(highwater_build_info[1d])"
        for: 2m
        labels:
          severity: warning
          code: broker-unreachable
        annotations:
          summary: "A broker does not respond{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The observer gets no response from a broker: it has just failed, it hangs, or it cannot be reached from there."
          remedy: "Start the broker if it has failed; otherwise check its process, its machine and the network. If it has failed, other brokers take over within `cluster.session.timeout`."
          command: "highwater node list"
      - alert: HighwaterBrokerCutOff
        expr: "highwater_lease_remaining_seconds == 0 or highwater_broker_fenced == 1 or highwater_quorum_leader_known == 0"
        for: 2m
        labels:
          severity: warning
          code: broker-cut-off
        annotations:
          summary: "A broker has no lease{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A running broker is fenced, or reaches no controller or no other broker, so it serves no clients."
          remedy: "Repair the network between this broker and the others, or start the missing brokers. Its `/readyz` gives the reason."
          documentation: "docs/operating/REPAIRS.md#quorum-lost"
      - alert: HighwaterHealingPaused
        expr: "highwater_safe_mode == 1"
        for: 15m
        labels:
          severity: info
          code: healing-paused
        annotations:
          summary: "No replicas are moved{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The controller heals and moves nothing: it is in safe mode, many brokers are gone at once, or the disks are full."
          remedy: "Bring back missing brokers, or add brokers or disk space. Safe mode ends when no broker has come or gone for one session; if it lasts, look for a broker that keeps restarting."
          command: "highwater balance status"
          documentation: "docs/operating/FAILURES.md#safe-mode"
      - alert: HighwaterMixedVersions
        expr: "count by (job) (count by (job, version) (highwater_build_info)) > 1"
        for: 360m
        labels:
          severity: info
          code: mixed-versions
        annotations:
          summary: "Brokers run different versions{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "An upgrade has not reached all brokers."
          remedy: "Finish the rolling restart."
          command: "highwater node list"
          documentation: "docs/operating/UPGRADING.md#versions-and-upgrades"
      - alert: HighwaterDnsFailing
        expr: "highwater_dns_failing_names > 0"
        for: 5m
        labels:
          severity: warning
          code: dns-failing
        annotations:
          summary: "DNS look-ups fail or are slow{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The look-up of a broker's name fails or takes over a second, on a broker or on this machine. Brokers that have met go on with the addresses that they know, but clients and starting brokers may not connect."
          remedy: "Repair the name servers in `/etc/resolv.conf` of that machine, beginning with the first, or add the missing record. If the name is wrong, correct it in `cluster.seeds` or in the advertised address, and restart the broker."
      - alert: HighwaterCertificateUnfit
        expr: "highwater_tls_host_missing == 1"
        for: 5m
        labels:
          severity: critical
          code: certificate-unfit
        annotations:
          summary: "A certificate does not fit an advertised address{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The certificate of a broker lacks a host that the broker advertises, or this machine refuses it. Clients cannot open TLS connections to that address."
          remedy: "Make a certificate with all hosts of the broker, separated by commas: `highwater security issue --node ID=HOSTS --dir DIR`. Copy it and its key to the broker, and run `highwater security reload`. If the host is wrong, correct the advertised address instead."
          documentation: "docs/operating/SECURITY.md#rotation"
      - alert: HighwaterPartitionOffline
        expr: "max by (job) (highwater_partitions_leaderless) > 0"
        for: 1m
        labels:
          severity: critical
          code: partition-offline
        annotations:
          summary: "Partitions have no leader{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "These partitions can be neither read nor written."
          remedy: "Bring back a broker that was in sync. An unclean election is the last resort, because it can lose records."
          command: "highwater partition list --only offline"
          documentation: "docs/operating/REPAIRS.md#the-last-resort-unclean-election"
      - alert: HighwaterPartitionWaiting
        expr: "highwater_partitions_waiting > 0"
        for: 1m
        labels:
          severity: critical
          code: partition-waiting
        annotations:
          summary: "Partitions wait for a broker{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "All replicas that were in sync have failed, and only some are back. One disk may have lost records, so the partitions get a leader when two logs agree, or when the wait is over."
          remedy: "Start the broker. To end the wait without it, use `highwater partition elect --unclean --offline --accept-data-loss`, which loses the records that only the missing brokers have."
          command: "highwater partition list --only offline"
          documentation: "docs/operating/FAILURES.md#waits-after-an-outage"
      - alert: HighwaterBelowMinIsr
        expr: "highwater_partitions_below_min_isr > 0"
        for: 1m
        labels:
          severity: critical
          code: below-min-isr
        annotations:
          summary: "Partitions have too few replicas in sync{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "Fewer replicas are in sync than `min.insync.replicas`, so no record is committed, and producers get `NotEnoughReplicas`."
          remedy: "Bring back the brokers whose replicas are not in sync."
          command: "highwater partition list --only at-min-isr"
      - alert: HighwaterUnderReplicated
        expr: "highwater_partitions_under_replicated > 0"
        for: 10m
        labels:
          severity: warning
          code: under-replicated
        annotations:
          summary: "Replicas are missing or out of sync{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "These partitions work, but survive fewer failures than they should."
          remedy: "Bring back the missing broker. If it is running, its replicas are catching up as fast as the disks and the network allow, and gain at most `replication.catchup.rate` on their leaders if you have set it. A link or a disk that fails, or has just recovered, keeps them out too; `highwater doctor` names it. If the broker was removed, add another one, or lower the number with `highwater topic set-replicas TOPIC --to N`."
          command: "highwater partition list --only under-replicated"
          documentation: "docs/operating/FAILURES.md#what-repairs-itself"
      - alert: HighwaterIsrUnstable
        expr: "increase(highwater_isr_shrinks_total[5m]) > 0"
        for: 30m
        labels:
          severity: warning
          code: isr-unstable
        annotations:
          summary: "Replicas keep falling out of sync{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "Followers leave the ISR again and again."
          remedy: "Look for a broker that restarts or misses heartbeats, for a slow disk or network, or for a `replica.lag.time.max` below the longest pause."
          command: "highwater node list"
      - alert: HighwaterUncleanElection
        expr: "increase(highwater_unclean_elections_total[10m]) > 0"
        for: 0m
        labels:
          severity: warning
          code: unclean-election
        annotations:
          summary: "There was an unclean election{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "An operator has elected a leader that was not in sync, so committed records may be lost."
          remedy: "Tell the owners of the topic's consumers. The broker's log names the partitions."
          documentation: "docs/operating/REPAIRS.md#the-last-resort-unclean-election"
      - alert: HighwaterUncomparedElection
        expr: "increase(highwater_uncompared_elections_total[10m]) > 0"
        for: 0m
        labels:
          severity: warning
          code: uncompared-election
        annotations:
          summary: "Leaders were elected after a wait had run out{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The other eligible replicas stayed away, so nothing has confirmed the logs of these leaders. Committed records are lost only if such a leader's disk is wrong."
          remedy: "If the leader's disk was damaged or restored, copy the data directories of the missing brokers before you start them. The controller's log names the partitions."
          documentation: "docs/operating/FAILURES.md#waits-after-an-outage"
      - alert: HighwaterLeaderSkew
        expr: "max by (job) (highwater_partitions_led) > 2 * min by (job) (highwater_partitions_led) and max by (job) (highwater_partitions_led) - min by (job) (highwater_partitions_led) >= 10"
        for: 60m
        labels:
          severity: info
          code: leader-skew
        annotations:
          summary: "Leaders are unevenly spread{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "One broker leads more than twice as many partitions as another, and at least 10 more. Doctor also compares the leaders within each topic, where a difference of over two thirds of its partitions is enough."
          remedy: "After a restart this passes within `leader.balance.interval`. Otherwise elect the preferred leaders, and if that does not help, use `highwater balance run`."
          command: "highwater partition elect"
      - alert: HighwaterFallingBehind
        expr: "highwater_replicas_falling_behind > 0"
        for: 5m
        labels:
          severity: warning
          code: falling-behind
        annotations:
          summary: "Replicas fall further behind{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "Replicas that are not in sync get fewer records than producers write. While that lasts they never catch up, and their moves never end."
          remedy: "If they are being moved, remove the throttles with `highwater balance unthrottle`. Otherwise the broker's disk, network or processor cannot keep up, or its disk is full: relieve it, or slow the producers down. `replication.catchup.rate` is not the cause, because it does not count new records."
          command: "highwater balance status"
          documentation: "docs/operating/CHANGING.md#throttling-moves"
      - alert: HighwaterSettingsDiffer
        expr: "highwater_setting_differs == 1"
        for: 30m
        labels:
          severity: warning
          code: settings-differ
        annotations:
          summary: "Brokers differ in a setting that should be equal{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "Brokers have different values of a setting that decides what is kept, promised or accepted. Where it could remove data or weaken an acknowledgement, all use the safest value or that of the majority."
          remedy: "Compare the values, correct the broker that has the wrong one, and restart it. If you are changing the setting, finish the rolling restart. The values of a broker that is away count until it is removed, and the logs of the others name them."
          command: "highwater cluster settings --check"
          documentation: "docs/operating/SETTINGS.md"
      - alert: HighwaterTierStoreFailing
        expr: "highwater_tier_store_failing == 1 or highwater_tier_problems{problem=\"store\"} > 0 or highwater_tier_problems{problem=\"unverified\"} > 0"
        for: 5m
        labels:
          severity: warning
          code: tier-store-failing
        annotations:
          summary: "A broker cannot use the store{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "Tiered topics are not uploaded or evicted, so the disk fills, and records that are only in the store cannot be read."
          remedy: "Bring the store back, or correct `tier.store`, `tier.endpoint` and the credentials. All brokers need the same store, so a directory must be shared. Uploads then continue by themselves. If the store was emptied for good, run `highwater tier recover --take-back`, and then `highwater tier repair TOPIC` for each tiered topic."
          command: "highwater tier status"
          documentation: "docs/operating/TIERED-STORAGE.md#failures"
      - alert: HighwaterTierOwnedElsewhere
        expr: "highwater_tier_owned_elsewhere == 1"
        for: 1m
        labels:
          severity: warning
          code: tier-owned-elsewhere
        annotations:
          summary: "Another cluster owns the store{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "This cluster no longer uploads, evicts or deletes anything there, and the owner may delete records that it needs."
          remedy: "If the owner has lost its data directories and this cluster replaces it, run `highwater tier recover`. If two clusters were given the same store, set another `tier.store` here and restart the brokers. If a recovery has taken the store by mistake, or a copy of the data directories uses it, stop that cluster, and run `highwater tier recover --take-back` here."
          command: "highwater tier status"
          documentation: "docs/operating/TIERED-STORAGE.md#recovery"
      - alert: HighwaterTierConflict
        expr: "highwater_tier_problems{problem=\"conflict\"} > 0"
        for: 1m
        labels:
          severity: warning
          code: tier-conflict
        annotations:
          summary: "The store contradicts the local logs{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The store is newer than the metadata, as after the restore of a data directory. Uploads and retention wait for your decision, and nothing is deleted."
          remedy: "To keep the stored records and discard the local ones, run `highwater tier repair TOPIC --use-store`. To keep only the local ones, run `highwater tier drop TOPIC`. Either side may have the last copy of some records: first save the stored ones with `highwater tier recover --topic TOPIC --as NEW`, or the local ones with a backup."
          command: "highwater tier status"
          documentation: "docs/operating/TIERED-STORAGE.md#failures"
      - alert: HighwaterTierDamaged
        expr: "highwater_tier_problems{problem=\"damaged\"} > 0"
        for: 1m
        labels:
          severity: warning
          code: tier-damaged
        annotations:
          summary: "Objects in the store are missing or damaged{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "Readers wait at their records, unless the leader still has them."
          remedy: "Put the objects back, or run `highwater tier repair TOPIC`, which uploads what the leader still has. `highwater tier repair TOPIC --give-up` lets readers skip the rest. Make sure that no lifecycle rule of the bucket deletes objects."
          command: "highwater tier status"
          documentation: "docs/operating/TIERED-STORAGE.md#check-and-repair"
      - alert: HighwaterTierBehind
        expr: "highwater_tier_upload_overdue_seconds > 600"
        for: 5m
        labels:
          severity: warning
          code: tier-behind
        annotations:
          summary: "Uploads are behind{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "Records should have been in the store 10 minutes ago. They cannot be evicted, and would be lost with the cluster."
          remedy: "If an open transaction holds them back, end it with `highwater txn abort ID`; `highwater txn hanging` finds those without an id. Otherwise cure the other findings about the store, or raise `tier.upload.rate` if you have set it. Without that limit, the store, the network or the disk is too slow."
          command: "highwater tier status"
          documentation: "docs/operating/TIERED-STORAGE.md#failures"
      - alert: HighwaterDiskLow
        expr: "highwater_disk_low == 1"
        for: 1m
        labels:
          severity: critical
          code: disk-low
        annotations:
          summary: "A disk is full{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "Less than `storage.min.free.bytes` is free, so the broker refuses writes."
          remedy: "Free space: reduce `retention.ms` or `retention.bytes`, run `highwater topic trim TOPIC --before @TIME`, delete topics, or enlarge the disk."
          command: "highwater node list"
          documentation: "docs/operating/FAILURES.md#disk-full"
      - alert: HighwaterDiskFilling
        expr: "predict_linear(highwater_disk_free_bytes[1h], 86400) < highwater_disk_min_free_bytes"
        for: 30m
        labels:
          severity: warning
          code: disk-filling
        annotations:
          summary: "A disk will be full within a day{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "At the rate of the last hour, the broker will refuse writes within 24 hours."
          remedy: "Reduce `retention.ms` or `retention.bytes`, enlarge the disk, or add brokers. The finding can outlast its cause by up to an hour."
          command: "highwater node list"
          documentation: "docs/operating/FAILURES.md#disk-full"
      - alert: HighwaterDirectoryReplaced
        expr: "highwater_directory_replaced == 1"
        for: 0m
        labels:
          severity: warning
          code: directory-replaced
        annotations:
          summary: "A broker has started on an empty data directory{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The directory has replaced the one that the broker had, and the records were copied from the other brokers. If its volume has only failed to mount, the broker now writes to the disk under the mount point."
          remedy: "Check that the volume is mounted. If it is not, stop the broker, mount the volume and start the broker again, one broker at a time. If the disk is new, nothing is wrong, and the finding ends after a day or with a restart."
          documentation: "docs/operating/CHANGING.md#an-empty-disk"
      - alert: HighwaterDisksCrowded
        expr: "highwater_disks_stuck > 0"
        for: 15m
        labels:
          severity: warning
          code: disks-crowded
        annotations:
          summary: "Replicas cannot leave a filling disk{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A disk is fuller than `balance.disk.percent`, and no other broker can take any of its replicas: they are too full themselves, have these partitions already, or are in the wrong racks."
          remedy: "Free space, enlarge the disks, or add brokers. With racks, add them to the rack of the full disk."
          command: "highwater node list"
          documentation: "docs/operating/DISKS.md#when-nothing-can-move"
      - alert: HighwaterReplicaOffline
        expr: "highwater_partitions_offline > 0"
        for: 5m
        labels:
          severity: warning
          code: replica-offline
        annotations:
          summary: "Replicas are damaged{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The storage of replicas has failed or is damaged."
          remedy: "The broker rebuilds them from other replicas. Its log says which and why (`partition is offline`). If no replica is left of a tiered topic, continue with its stored records: `highwater partition elect TOPIC/N --unclean --accept-data-loss`, or for a compacted one `highwater tier recover --topic TOPIC --as NEW`. If no other replica is left, restart the broker, which then offers a damaged log for election. If the log does not open and the topic is not tiered, save what can be read, and delete the topic."
          command: "highwater partition list --only under-replicated"
          documentation: "docs/operating/FAILURES.md#what-repairs-itself"
      - alert: HighwaterOnlyCopyDamaged
        expr: "highwater_damaged_segments > 0"
        for: 5m
        labels:
          severity: warning
          code: only-copy-damaged
        annotations:
          summary: "The only copy of some records is damaged{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "No running broker has another complete replica. The partition works, but its damaged batches cannot be read, and Kafka's clients wait at them."
          remedy: "If a broker with another replica is down, start it, and this one is rebuilt. Otherwise save what you need with `highwater consume --skip-damaged`, and delete the records up to the end of the damaged segment with `highwater topic trim TOPIC -p N --before OFFSET`. The broker's log names the partition and that offset (`segment_end`)."
          documentation: "docs/operating/REPAIRS.md#the-only-copy-of-a-batch-is-damaged"
      - alert: HighwaterDiskErrors
        expr: "increase(highwater_scrub_damaged_segments_total[10m]) > 0 or increase(highwater_sync_failures_total[10m]) > 0"
        for: 0m
        labels:
          severity: warning
          code: disk-errors
        annotations:
          summary: "A disk has lost or refused data{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The scrubber has found a damaged segment, or a sync has failed."
          remedy: "The replica is rebuilt from the others; without them, see `only-copy-damaged`. If this happens again on the same broker, replace the disk."
          documentation: "docs/operating/CHANGING.md#replace-a-node-or-its-disk"
      - alert: HighwaterDiskAtLimit
        expr: "rate(highwater_disk_busy_seconds_total[5m]) >= 0.5 and ignoring (work) rate(highwater_disk_work_seconds_total{work=\"commit\"}[5m]) / rate(highwater_disk_work_turns_total{work=\"commit\"}[5m]) >= ignoring (work) clamp_min(clamp_max(5 * highwater_disk_least_latency_seconds, 0.1), 0.02)"
        for: 10m
        labels:
          severity: warning
          code: disk-at-limit
        annotations:
          summary: "A disk is at its limit{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The broker keeps its disk busy for at least half of the time, and commits wait in the disk's queue. On average they take 20 ms and five times as long as the quickest, or 100 ms. Producers wait longer, but no leader is moved for it."
          remedy: "The disk is not failing: it has more work than it can do. Compare the rates with the limits of the volume and of the machine. Raise those limits, add brokers, or write less. If the rates are far below the limits, look for other programs that use the disk."
          documentation: "docs/operating/SIZING.md"
      - alert: HighwaterSlowSync
        expr: "histogram_quantile(0.99, rate(highwater_sync_duration_seconds_bucket[5m])) > 1 unless (rate(highwater_disk_busy_seconds_total[5m]) >= 0.5 and ignoring (work) rate(highwater_disk_work_seconds_total{work=\"commit\"}[5m]) / rate(highwater_disk_work_turns_total{work=\"commit\"}[5m]) >= ignoring (work) clamp_min(clamp_max(5 * highwater_disk_least_latency_seconds, 0.1), 0.02))"
        for: 10m
        labels:
          severity: warning
          code: slow-sync
        annotations:
          summary: "A disk syncs slowly{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "One sync in a hundred takes more than a second, and every `synced` record waits for a sync. The broker's own load does not explain it, which would be `disk-at-limit`."
          remedy: "Check the disk and the other programs that use it. Drain the broker if the disk is failing."
          documentation: "docs/operating/CHANGING.md#take-a-node-away"
      - alert: HighwaterCompactionFailing
        expr: "increase(highwater_compaction_failed_total[10m]) > 0"
        for: 0m
        labels:
          severity: warning
          code: compaction-failing
        annotations:
          summary: "Compaction fails{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A log cannot be compacted, so it grows, and its other replicas must keep their tombstones."
          remedy: "Remove the cause that the broker's log names (`a log cannot be compacted`); it tries again after 10 minutes. A damaged replica is rebuilt from the others; without them, see `only-copy-damaged`."
          documentation: "docs/operating/TOPICS.md#compacted-topics"
      - alert: HighwaterCompactionMemory
        expr: "highwater_compaction_map_used_ratio >= 1"
        for: 360m
        labels:
          severity: info
          code: compaction-memory
        annotations:
          summary: "Compaction lacks memory{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "`compaction.memory` does not hold the new keys of a partition, so every pass reads the whole partition for a part of them."
          remedy: "If this lasts, raise `compaction.memory` and restart the broker, or use more partitions. The finding ends with the first pass that needs less."
          documentation: "docs/operating/TOPICS.md#compacted-topics"
      - alert: HighwaterCompactionBehind
        expr: "delta(highwater_compaction_dirty_bytes[1h]) > 0 and highwater_compaction_dirty_bytes > 0.75 * sum without (partition) (highwater_partition_size_bytes)"
        for: 180m
        labels:
          severity: warning
          code: compaction-behind
        annotations:
          summary: "Compaction is slower than the producers{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The bytes that wait for compaction have grown for hours, and are most of the topic."
          remedy: "If the broker's log says `compaction waits for disk space`, free some. Otherwise raise `compaction.rate` if you have set it. Without that limit, the broker's disk or processor cannot keep up: relieve it, or slow the producers down."
          documentation: "docs/operating/TOPICS.md#compacted-topics"
      - alert: HighwaterTombstonesKept
        expr: "highwater_compaction_unsettled_records > 0 and delta(highwater_compaction_unsettled_records[3h]) > 0"
        for: 180m
        labels:
          severity: info
          code: tombstones-kept
        annotations:
          summary: "Tombstones cannot be removed{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A replica has not compacted its log for hours, so the others must keep all tombstones."
          remedy: "Find the broker that is missing, or whose compaction fails."
          command: "highwater doctor"
          documentation: "docs/operating/TOPICS.md#compacted-topics"
      - alert: HighwaterClockSkew
        expr: "abs(highwater_clock_seconds - timestamp(highwater_clock_seconds)) > 2"
        for: 2m
        labels:
          severity: warning
          code: clock-skew
        annotations:
          summary: "Clocks differ{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A broker's clock is more than 2 seconds from those of the other brokers, or from the observer's. Of three or more clocks, one wrong one is outvoted. Of two, one that is behind stops expiry, and one that is ahead can stamp the future. A single broker follows its clock, as does a cluster in which most clocks are wrong: records can then be deleted early, from 10 minutes after a jump or a start. Certificates and tokens are checked by each broker's own clock."
          remedy: "Run NTP or chrony on every machine."
      - alert: HighwaterFileLimit
        expr: "(process_max_fds < 8192 or process_open_fds > 0.8 * process_max_fds) and on (job, instance) highwater_build_info"
        for: 10m
        labels:
          severity: warning
          code: file-limit
        annotations:
          summary: "A broker is short of file descriptors{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The limit is below 8,192, or more than 80% of it is used. The broker accepts fewer connections, and partitions beyond an eighth of the limit open their file for each write."
          remedy: "Raise the hard limit (`ulimit -Hn`, or `LimitNOFILE` with systemd) to 65536 or more, and restart the broker."
          documentation: "docs/operating/OPERATIONS.md#limits-for-clients"
      - alert: HighwaterConnectionsRefused
        expr: "increase(highwater_connections_refused_total[10m]) > 0"
        for: 0m
        labels:
          severity: warning
          code: connections-refused
        annotations:
          summary: "Connections are refused{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "There are more connections than `network.connections.max`, or too many from one address."
          remedy: "Find the client that opens them, or raise `network.connections.max` or `network.connections.per.ip.max`. `GET /v1/limits` shows the limits in force."
          documentation: "docs/operating/OPERATIONS.md#limits-for-clients"
      - alert: HighwaterResourceShort
        expr: "highwater_resource_used{resource!=\"descriptors\"} >= 0.9 * highwater_resource_limit or highwater_replicas_waiting > 0"
        for: 5m
        labels:
          severity: warning
          code: resource-short
        annotations:
          summary: "A broker is running out of a resource{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "It uses 90% of the threads, mappings, inodes, memory or address space that it may have, or new replicas wait for inodes, memory, disk space or file descriptors. No records are lost, and what waits goes on when there is enough again."
          remedy: "Raise the limit: `TasksMax` or `ulimit -u` for threads, `vm.max_map_count` for mappings, that of the container for memory, `ulimit -v` for address space. For inodes, enlarge the file system, or delete topics with many partitions or tiny segments. The broker's log says what new replicas wait for."
          documentation: "docs/reference/LIMITS.md#when-a-resource-runs-out"
      - alert: HighwaterTooManyProducers
        expr: "increase(highwater_producer_refusals_total[10m]) > 0 or increase(highwater_producers_forgotten_early_total[10m]) > 0"
        for: 0m
        labels:
          severity: warning
          code: too-many-producers
        annotations:
          summary: "A broker cannot remember all producers{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "More idempotent producers have written within 10 minutes than a partition or the broker has room for. New producers wait, and known ones go on."
          remedy: "Let applications keep their producers, instead of creating one for each record or call. Otherwise give the brokers more memory, or spread the producers over more partitions and brokers."
          documentation: "docs/reference/LIMITS.md#idempotent-producers"
      - alert: HighwaterQuotaReached
        expr: "rate(highwater_quota_delayed_requests_total[5m]) > 0 or rate(highwater_quota_refused_connections_total[5m]) > 0"
        for: 10m
        labels:
          severity: info
          code: quota-reached
        annotations:
          summary: "Clients have reached a quota{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A quota slows clients down, or refuses their connections. Other clients are not affected."
          remedy: "The broker's log names the clients. If they need more, raise their quota."
          command: "highwater quota list"
          documentation: "docs/reference/QUOTAS.md#rates"
      - alert: HighwaterOverloaded
        expr: "highwater_admission_waiting > 0"
        for: 10m
        labels:
          severity: warning
          code: overloaded
        annotations:
          summary: "Requests wait for memory{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "Clients send more than the broker can process."
          remedy: "If this lasts, add brokers, reduce the load, or raise `network.in.flight.bytes.max`."
          documentation: "docs/operating/OPERATIONS.md#limits-for-clients"
      - alert: HighwaterTinyBatches
        expr: "rate(highwater_produced_batches_total[5m]) > 200 and rate(highwater_produced_records_total[5m]) < 2 * rate(highwater_produced_batches_total[5m]) and rate(highwater_produced_bytes_total[5m]) < 1024 * rate(highwater_produced_batches_total[5m])"
        for: 60m
        labels:
          severity: info
          code: tiny-batches
        annotations:
          summary: "Producers send tiny batches{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A broker gets many batches with fewer than 2 records and less than 1 KiB each. Every batch costs a header and processor time, and compresses badly."
          remedy: "Let producers send without waiting for each acknowledgement, and give them a linger time of a few milliseconds. The finding then ends within 20 seconds."
      - alert: HighwaterCoordinatorUnavailable
        expr: "highwater_coordinators{state=\"unavailable\"} > 0"
        for: 1m
        labels:
          severity: critical
          code: coordinator-unavailable
        annotations:
          summary: "A coordinator is unavailable{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A coordinator cannot read its log, so its groups or transactional ids cannot work."
          remedy: "The broker's log has the reason (`a coordinator is unavailable`). Start the newer build, or let another replica lead the partition that it names: `highwater partition elect TOPIC/N --to NODE`."
          documentation: "docs/operating/TOPICS.md#consumer-groups"
      - alert: HighwaterCoordinatorLoading
        expr: "highwater_coordinators{state=\"loading\"} > 0"
        for: 5m
        labels:
          severity: warning
          code: coordinator-loading
        annotations:
          summary: "A coordinator is reading its log{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "Its groups or transactional producers wait until it has finished."
          remedy: "A large `__offsets` or `__transactions` takes long. If this lasts for minutes, the broker's log says whether the disk is at fault."
          documentation: "docs/operating/TOPICS.md#consumer-groups"
      - alert: HighwaterGroupAbandoned
        expr: "max by (job, group, topic) (highwater_group_lag_records > 0 and on (job, instance, group) highwater_group_idle_seconds > 300)"
        for: 5m
        labels:
          severity: warning
          code: group-abandoned
        annotations:
          summary: "A group has lost its consumers{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A group has no members and has not committed for 5 minutes while records wait. New records in partitions of its topics that have no committed offset count, too."
          remedy: "Start the consumer again. If the group is no longer used, delete it with `highwater group delete NAME`. If it reads only some partitions on purpose, exclude it from the alert."
          command: "highwater group list --state empty"
          documentation: "docs/operating/TOPICS.md#consumer-groups"
      - alert: HighwaterGroupStuck
        expr: "max by (job, group, topic) (highwater_group_lag_seconds > 300 and delta(highwater_group_lag_seconds[5m]) > 280 unless highwater_group_lag_seconds - on (job, instance, group) group_left () highwater_group_idle_seconds <= 300) unless on (job, group, topic) highwater_group_topic_left"
        for: 2m
        labels:
          severity: warning
          code: group-stuck
        annotations:
          summary: "A group is stuck{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A group is in use, but has not moved in a partition for 5 minutes while records wait."
          remedy: "Look at the member that owns the partition: it hangs, fails on one record, or does not commit. An open transaction also holds back readers of committed records. If consumers that assign partitions themselves have given up the topic, use `highwater group forget NAME --topic TOPIC`."
          command: "highwater group list"
          documentation: "docs/operating/TOPICS.md#consumer-groups"
      - alert: HighwaterGroupBehind
        expr: "max by (job, group, topic) (highwater_group_lag_seconds > 900 unless highwater_group_lag_seconds - on (job, instance, group) group_left () highwater_group_idle_seconds <= 900) unless on (job, group, topic) highwater_group_topic_left"
        for: 15m
        labels:
          severity: info
          code: group-behind
        annotations:
          summary: "A group is far behind{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The next record of a group that is in use is older than 15 minutes."
          remedy: "Unless the group is catching up, add members, up to one for each partition, or make them faster."
          command: "highwater group list"
          documentation: "docs/operating/TOPICS.md#consumer-groups"
      - alert: HighwaterMembersExpiring
        expr: "increase(highwater_group_rebalances_total{reason=\"session_expired\"}[10m]) >= 5"
        for: 10m
        labels:
          severity: warning
          code: members-expiring
        annotations:
          summary: "Members of groups keep timing out{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "Members are removed because they are silent, and each removal stops a part of their group."
          remedy: "Look at the logs of the members: they are killed, block their runtime, or lose the network."
          command: "highwater group list"
          documentation: "docs/operating/TOPICS.md#consumer-groups"
      - alert: HighwaterTransactionStuck
        expr: "highwater_transaction_oldest_seconds > 300"
        for: 1m
        labels:
          severity: warning
          code: transaction-stuck
        annotations:
          summary: "A transaction has been open for long{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A transaction has been open for more than 5 minutes. Readers of committed records get nothing new from its partitions."
          remedy: "Look at its producer. `highwater txn abort ID` ends the transaction before its timeout does."
          command: "highwater txn list --older 5m"
          documentation: "docs/guides/TRANSACTIONS.md#costs-and-limits"
      - alert: HighwaterTransactionHanging
        expr: "max by (job, topic, partition) (highwater_partition_oldest_transaction_seconds) > 1200"
        for: 1m
        labels:
          severity: warning
          code: transaction-hanging
        annotations:
          summary: "A transaction does not end{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A partition has had an open transaction for more than 20 minutes, so probably no coordinator knows it. Readers of committed records wait, and compaction stops there."
          remedy: "List the transactions that no coordinator knows, and end each with `highwater txn abort --partition TOPIC/N --producer ID`."
          command: "highwater txn hanging"
          documentation: "docs/guides/TRANSACTIONS.md#costs-and-limits"
      - alert: HighwaterQueueDeadLettersFailing
        expr: "max by (job, queue) (highwater_queue_dead_letters_failing) > 0"
        for: 2m
        labels:
          severity: warning
          code: queue-dead-letters-failing
        annotations:
          summary: "A queue cannot write its dead letters{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "Its dead records stay unfinished, and count against its limit."
          remedy: "If the dead-letter topic is missing, create it with `highwater topic create TOPIC`. Otherwise repair it, or name another one in the queue's setting `dead.letters`."
          command: "highwater queue list"
          documentation: "docs/guides/QUEUES.md#dead-letters"
      - alert: HighwaterQueueFull
        expr: "max by (job, queue) (highwater_queue_partitions_full) > 0"
        for: 5m
        labels:
          severity: warning
          code: queue-full
        annotations:
          summary: "A queue is at its limit{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A partition has as many unfinished records as the queue may keep. Later records are not delivered until some of these are done."
          remedy: "`highwater queue peek NAME` shows these records, with the reasons of their last failures. If records are blocked, make the workers finish or reject the first record of the key. If they are backing off, fix what fails, or lower `attempts`. If they are dead, repair the dead-letter topic. Delayed ones make room when they are due; spread new ones over more partitions. If the coordinator is short of memory, delete unused queues or give the brokers more."
          command: "highwater queue list"
          documentation: "docs/reference/QUEUE-RULES.md#limits"
      - alert: HighwaterQueueAbandoned
        expr: "max by (job, queue) (highwater_queue_records{state=\"ready\"} > 0 and on (job, instance, queue) highwater_queue_workers + highwater_queue_paused == 0)"
        for: 10m
        labels:
          severity: warning
          code: queue-abandoned
        annotations:
          summary: "A queue has records and no workers{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A queue that is not paused has ready records but no workers, and its oldest record is more than 5 minutes old."
          remedy: "Start a worker. If the records are meant to wait, run `highwater queue pause NAME`. Delete a queue that is no longer used."
          command: "highwater queue list"
          documentation: "docs/reference/QUEUE-RULES.md#failures"
      - alert: HighwaterQueueExpiring
        expr: "max by (job, queue) (highwater_queue_retention_used_ratio) > 0.8"
        for: 1m
        labels:
          severity: warning
          code: queue-expiring
        annotations:
          summary: "A queue's records are about to expire{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A record that is not done has reached 80% of the `retention.ms` that its topic has set, which does not wait for queues."
          remedy: "Gain time with `highwater topic config TOPIC set retention.ms=TIME`. Then add workers, resume the queue, or fix the record that keeps failing, which `highwater queue peek NAME` shows."
          command: "highwater queue list"
          documentation: "docs/reference/QUEUE-RULES.md#limits"
      - alert: HighwaterQueueOvertaken
        expr: "max by (job, queue) (delta(highwater_queue_expired_total[15m])) > 0"
        for: 0m
        labels:
          severity: warning
          code: queue-overtaken
        annotations:
          summary: "Records were deleted before a queue finished them{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "Retention or a trim has removed records that were not done. They count as expired, and get dead letters without their content if the queue has a dead-letter topic. The alert also fires for records that compaction has removed."
          remedy: "Raise `retention.ms` or `retention.bytes`, or turn compaction off, and start enough workers. `highwater queue dead NAME` lists the letters. The finding ends when a worker continues with the oldest record, or no record is left."
          command: "highwater queue list"
          documentation: "docs/reference/QUEUE-RULES.md#limits"
      - alert: HighwaterClusterOpen
        expr: "min by (job) (highwater_security_mode{mode=\"on\"}) == 0"
        for: 60m
        labels:
          severity: warning
          code: cluster-open
        annotations:
          summary: "The cluster is open{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "`security.mode` is not on, so everybody who reaches a broker can read, write and delete everything."
          remedy: "Secure the cluster, unless its network is trusted: make certificates with `highwater security init --node ID=HOST`, and restart the brokers with them, first with `security.mode = permissive` and then with `on`. A single broker only needs `--secure`."
          documentation: "docs/operating/SECURITY.md#securing-a-running-cluster"
      - alert: HighwaterCertificateExpiring
        expr: "highwater_tls_certificate_expiry_seconds < 30 * 86400"
        for: 10m
        labels:
          severity: warning
          code: certificate-expiring
        annotations:
          summary: "A certificate expires soon{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A certificate, or the last authority of a trust file, ends within 30 days. After that no connection can be opened."
          remedy: "Run `highwater security renew --dir DIR` on the directory of `security init`, which with `--secure` is `security` in the data directory; an authority needs `--authorities`. Copy the new files to the brokers, and run `highwater security reload`."
          documentation: "docs/operating/SECURITY.md#rotation"
      - alert: HighwaterCertificateRefused
        expr: "highwater_tls_files_refused == 1 or increase(highwater_tls_reload_failures_total[1h]) > 0"
        for: 0m
        labels:
          severity: warning
          code: certificate-refused
        annotations:
          summary: "New certificate files are unusable{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The earlier certificates stay in force, but the next start of the broker fails, or locks clients out."
          remedy: "Correct the file that the broker's log names (`new certificates are refused`), and run `highwater security reload`."
          documentation: "docs/operating/SECURITY.md#rotation"
      - alert: HighwaterLoginsFailing
        expr: "increase(highwater_logins_failed_total[10m]) + increase(highwater_logins_deferred_total[10m]) >= 10"
        for: 0m
        labels:
          severity: warning
          code: logins-failing
        annotations:
          summary: "Logins fail{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "A client has wrong credentials, or somebody guesses passwords."
          remedy: "Correct the client's credentials, or block its address. The broker's log has the address, the user and the reason (`login failed`)."
          documentation: "docs/operating/SECURITY.md#identity"
      - alert: HighwaterOidcKeysFailing
        expr: "increase(highwater_oidc_key_failures_total[1h]) > 0"
        for: 0m
        labels:
          severity: warning
          code: oidc-keys-failing
        annotations:
          summary: "The keys of the identity provider cannot be read{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The last good keys stay in force, so logins fail once the provider uses new ones."
          remedy: "Make the keys readable at `oidc.keys.url` or `oidc.keys.file`, or correct that setting. The broker's log has the reason (`the last good keys stay in force`)."
          documentation: "docs/operating/SECURITY.md#identity"
      - alert: HighwaterAuditIncomplete
        expr: "highwater_audit_failing == 1 or increase(highwater_audit_dropped_total[10m]) > 0"
        for: 0m
        labels:
          severity: warning
          code: audit-incomplete
        annotations:
          summary: "The audit log misses events{{ with $labels.group }}, group {{ . }}{{ end }}{{ with $labels.queue }}, queue {{ . }}{{ end }}{{ with $labels.topic }}, topic {{ . }}{{ end }}{{ with $labels.setting }}, setting {{ . }}{{ end }}{{ with $labels.from }}, from broker {{ . }}{{ end }}{{ with $labels.to }} to broker {{ . }}{{ end }}{{ with $labels.broker }}, broker {{ . }}{{ end }}{{ with $labels.instance }} on {{ . }}{{ end }} ({{ $labels.job }})"
          description: "The file cannot be written, or events arrive faster than the broker can write them. With `audit.required`, changes are refused meanwhile."
          remedy: "Make `audit.file` writable, or free space on its disk. If events are dropped, check whether `audit.all` is needed."
          documentation: "docs/operating/SECURITY.md#audit"
