# promtool test rules pace-node.rules_test.yml
rule_files: [pace-node.rules.yml]
evaluation_interval: 1m
tests:
  - name: a node that does not answer
    interval: 1m
    input_series:
      - {series: 'up{job="pace-node",instance="birch:6690"}', values: '1x2 0x20'}
      - {series: 'up{job="pace-node",instance="alder:6690"}', values: '1x30'}
      - {series: 'up{job="other",instance="cedar:9100"}', values: '0x30'}
    alert_rule_test:
      - {eval_time: 4m, alertname: PaceNodeDown, exp_alerts: []}
      - eval_time: 10m
        alertname: PaceNodeDown
        exp_alerts:
          - exp_labels: {severity: critical, job: pace-node, instance: 'birch:6690'}
            exp_annotations:
              summary: "birch:6690 does not answer"
              description: "The node serves no metrics: it is stopped, the machine is away, or --admin-listen is taken."
              remedy: "on that machine: systemctl status pace-node; journalctl -u pace-node"
  - name: conditions
    interval: 1m
    input_series:
      - {series: 'pace_condition{instance="a",id="identity-cloned",severity="alert"}', values: '0x3 1x20'}
      - {series: 'pace_condition{instance="a",id="clock-skewed",severity="warning"}', values: '1x60'}
      - {series: 'pace_condition{instance="a",id="single-voter-fleet",severity="notice"}', values: '1x60'}
      - {series: 'pace_condition{instance="a",id="provisioning-paused",severity="warning"}', values: '1x60'}
      - {series: 'pace_condition{instance="b",id="provisioning-helper-missing",severity="warning"}', values: '1x60'}
      - {series: 'pace_condition{instance="a",id="provisioning-failing",severity="warning"}', values: '0x10 1x50'}
    alert_rule_test:
      - {eval_time: 3m, alertname: PaceConditionAlert, exp_alerts: []}
      - eval_time: 8m
        alertname: PaceConditionAlert
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, id: identity-cloned}
            exp_annotations: {summary: "a raises identity-cloned", description: "docs/conditions.md says what it means.", remedy: "on that machine: pacectl node"}
      - {eval_time: 29m, alertname: PaceConditionWarning, exp_alerts: []}
      - eval_time: 31m
        alertname: PaceConditionWarning
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, id: clock-skewed}
            exp_annotations: {summary: "a raises clock-skewed", description: "docs/conditions.md says what it means.", remedy: "on that machine: pacectl node"}
      - {eval_time: 9m, alertname: PaceProvisioningPaused, exp_alerts: []}
      - eval_time: 11m
        alertname: PaceProvisioningPaused
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, id: provisioning-paused}
            exp_annotations:
              summary: "nobody is provisioned: the queue of a is paused"
              description: "An operator paused it, or the leader has neither a usable helper nor a default."
              remedy: "pacectl rollout says why; pacectl rollout resume, or --provision-helper on the voters"
      - eval_time: 11m
        alertname: PaceProvisioningHelperMissing
        exp_alerts:
          - exp_labels: {severity: warning, instance: b, id: provisioning-helper-missing}
            exp_annotations:
              summary: "b could not provision if it led"
              description: "This voter has no usable helper and no default."
              remedy: "give it the helper that the others have"
      - {eval_time: 12m, alertname: PaceProvisioningFailing, exp_alerts: []}
      - eval_time: 17m
        alertname: PaceProvisioningFailing
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, id: provisioning-failing}
            exp_annotations:
              summary: "machines of the fleet fail to be provisioned"
              description: "At least one is parked, or has failed three times in a row."
              remedy: "pacectl rollout; pacectl show MACHINE; pacectl apply MACHINE"
  - name: nobody leads
    interval: 1m
    input_series:
      - {series: 'pace_consensus_is_leader{job="pace-node",instance="a"}', values: '1x5 0x10 0x10'}
      - {series: 'pace_consensus_is_leader{job="pace-node",instance="b"}', values: '0x5 0x10 1x10'}
    alert_rule_test:
      - {eval_time: 5m, alertname: PaceNobodyLeads, exp_alerts: []}
      - eval_time: 10m
        alertname: PaceNobodyLeads
        exp_alerts:
          - exp_labels: {severity: critical, job: pace-node}
            exp_annotations:
              summary: "no node of the fleet leads"
              description: "Nothing is admitted, changed or provisioned until most of the voters hear one another. What machines were given stays."
              remedy: "pacectl status on a voter; where voters are lost for good: docs/recovery.md"
      - {eval_time: 20m, alertname: PaceNobodyLeads, exp_alerts: []}
  - name: enrollment and discovery
    interval: 1m
    input_series:
      - {series: 'pace_enrollment_waiting{instance="a"}', values: '2x90'}
      - {series: 'pace_discovery_proofs_refused_forged_total{instance="a"}', values: '0x5 1x60'}
      - {series: 'pace_discovery_proofs_refused_revoked_key_total{instance="a"}', values: '0x5 1x60'}
      - {series: 'pace_follow_lag{instance="b"}', values: '0x5 3x60'}
      - {series: 'pace_leases_refused_total{instance="b",reason="expired"}', values: '0x5 1x60'}
      - {series: 'pace_leases_refused_total{instance="b",reason="replayed"}', values: '0x60'}
    alert_rule_test:
      - {eval_time: 59m, alertname: PaceEnrollmentWaiting, exp_alerts: []}
      - eval_time: 61m
        alertname: PaceEnrollmentWaiting
        exp_alerts:
          - exp_labels: {severity: info, instance: a}
            exp_annotations:
              summary: "machines wait for a person's word on a"
              description: "2 machines have asked to join. Compare each key with what the machine itself prints."
              remedy: "pace-node --enroll-list"
      - {eval_time: 5m, alertname: PaceForgedProofs, exp_alerts: []}
      - eval_time: 7m
        alertname: PaceForgedProofs
        exp_alerts:
          - exp_labels: {severity: critical, instance: a}
            exp_annotations:
              summary: "a heard a forged proof"
              description: "Something on this network signs in another machine's name. No forged proof is believed; find who sends it."
              remedy: "journalctl -u pace-node | grep forged"
      - {eval_time: 30m, alertname: PaceForgedProofs, exp_alerts: []}
      - eval_time: 7m
        alertname: PaceRevokedKey
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "a hears a machine that was forgotten"
              description: "A revoked key still speaks: a machine that was forgotten still runs, or its key was copied."
              remedy: "on that machine: pace-node --reset-identity, or switch it off"
      - {eval_time: 14m, alertname: PaceFollowsLate, exp_alerts: []}
      - eval_time: 17m
        alertname: PaceFollowsLate
        exp_alerts:
          - exp_labels: {severity: warning, instance: b}
            exp_annotations:
              summary: "b is behind the fleet's state"
              description: "It has lacked 3 revisions for ten minutes."
              remedy: "on that machine: pacectl node; df -h of its state directory"
      - eval_time: 7m
        alertname: PaceLeasesRefused
        exp_alerts:
          - exp_labels: {severity: warning, instance: b, reason: expired}
            exp_annotations:
              summary: "b refused to be worked: expired"
              description: "A leader sent work under a lease that this machine does not take."
              remedy: "on that machine: journalctl -u pace-node | grep 'its lease'"
  - name: the helper
    interval: 1m
    input_series:
      - {series: 'pace_provision_helper_errors_total{instance="a",reason="exit"}', values: '0x5 15x60'}
      - {series: 'pace_provision_helper_errors_total{instance="a",reason="timeout"}', values: '0x5 1x60'}
      - {series: 'pace_provision_helper_errors_total{instance="a",reason="cancelled"}', values: '0x5 30x60'}
      - {series: 'pace_provision_helper_seconds_bucket{instance="a",le="2"}', values: '0+1x60'}
      - {series: 'pace_provision_helper_seconds_bucket{instance="a",le="10"}', values: '0+10x60'}
      - {series: 'pace_provision_helper_seconds_bucket{instance="a",le="+Inf"}', values: '0+10x60'}
      - {series: 'pace_provision_helper_seconds_bucket{instance="b",le="2"}', values: '0+10x60'}
      - {series: 'pace_provision_helper_seconds_bucket{instance="b",le="10"}', values: '0+10x60'}
      - {series: 'pace_provision_helper_seconds_bucket{instance="b",le="+Inf"}', values: '0+10x60'}
    alert_rule_test:
      - {eval_time: 5m, alertname: PaceHelperErrors, exp_alerts: []}
      - eval_time: 15m
        alertname: PaceHelperErrors
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, reason: exit}
            exp_annotations:
              summary: "the helper of a fails: exit"
              description: "15 runs in a quarter of an hour gave no answer."
              remedy: "pacectl apply MACHINE --dry-run"
      - eval_time: 40m
        alertname: PaceHelperSlow
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "the helper of a is slow"
              description: "One run in ten takes 9.111s; at --provision-helper-timeout (10s) it is ended."
              remedy: "look at what the helper waits for; --provision-workers sets how many run at once"
  - name: the queue
    interval: 1m
    input_series:
      - {series: 'pace_provision_oldest_entry_seconds{instance="a"}', values: '0x5 100x60'}
      - {series: 'pace_provision_refused_total{instance="a",reason="full"}', values: '0x5 4x60'}
      - {series: 'pace_provision_refused_total{instance="a",reason="duplicate"}', values: '0+9x60'}
      - {series: 'pace_provision_unconfirmed_total{instance="a"}', values: '0x5 60x60'}
    alert_rule_test:
      - {eval_time: 6m, alertname: PaceProvisioningBehind, exp_alerts: []}
      - eval_time: 9m
        alertname: PaceProvisioningBehind
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "machines wait longer than the queue of a works them"
              description: "The oldest has waited 1m 40s; after two intervals it is refused and seen anew."
              remedy: "more --provision-workers, or a faster helper: pacectl rollout shows the stage that machines are at"
      - {eval_time: 5m, alertname: PaceProvisioningQueueFull, exp_alerts: []}
      - eval_time: 7m
        alertname: PaceProvisioningQueueFull
        exp_alerts:
          - exp_labels: {severity: warning, instance: a, reason: full}
            exp_annotations:
              summary: "the queue of a is full"
              description: "Machines find no room. They are tried first when there is some."
              remedy: "a larger --provision-queue on every voter"
      - {eval_time: 5m, alertname: PaceUnconfirmed, exp_alerts: []}
      - eval_time: 60m
        alertname: PaceUnconfirmed
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: "machines take a configuration and do not come back with it"
              description: "60 did not say within a minute that they run what they were given. They are tried again."
              remedy: "pacectl rollout; on such a machine: journalctl -u pace-node"
