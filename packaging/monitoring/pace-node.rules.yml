# Prometheus alert rules for pace-node. Scrape every node's --admin-listen under the job "pace-node":
#
#   scrape_configs:
#     - job_name: pace-node
#       static_configs: [{targets: ["alder:6690", "birch:6690"]}]
#   rule_files: [pace-node.rules.yml]
#
# Conditions say what is wrong and how to mend it: `pacectl node` on the machine prints the same with a line to paste.
groups:
  - name: pace-node
    rules:
      - alert: PaceNodeDown
        expr: up{job="pace-node"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "The node serves no metrics: it is stopped, the machine is away, or --admin-listen is taken."
          remedy: "on that machine: systemctl status pace-node; journalctl -u pace-node"
      - alert: PaceConditionAlert
        expr: pace_condition{severity="alert"} == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} raises {{ $labels.id }}"
          description: "docs/conditions.md says what it means."
          remedy: "on that machine: pacectl node"
      - alert: PaceConditionWarning
        # What has an alert of its own is left out.
        expr: pace_condition{severity="warning",id!~"provisioning-.*"} == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} raises {{ $labels.id }}"
          description: "docs/conditions.md says what it means."
          remedy: "on that machine: pacectl node"
      - alert: PaceNobodyLeads
        expr: sum by (job) (pace_consensus_is_leader) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "no node of the fleet leads"
          description: "Nothing is admitted, changed or provisioned until most of the voters hear one another. What machines were given stays."
          remedy: "pacectl status on a voter; where voters are lost for good: docs/recovery.md"
      - alert: PaceEnrollmentWaiting
        expr: pace_enrollment_waiting > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "machines wait for a person's word on {{ $labels.instance }}"
          description: "{{ $value }} machines have asked to join. Compare each key with what the machine itself prints."
          remedy: "pace-node --enroll-list"
      - alert: PaceForgedProofs
        expr: increase(pace_discovery_proofs_refused_forged_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} heard a forged proof"
          description: "Something on this network signs in another machine's name. No forged proof is believed; find who sends it."
          remedy: "journalctl -u pace-node | grep forged"
      - alert: PaceRevokedKey
        expr: increase(pace_discovery_proofs_refused_revoked_key_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} hears a machine that was forgotten"
          description: "A revoked key still speaks: a machine that was forgotten still runs, or its key was copied."
          remedy: "on that machine: pace-node --reset-identity, or switch it off"
      - alert: PaceFollowsLate
        expr: pace_follow_lag > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is behind the fleet's state"
          description: "It has lacked {{ $value }} revisions for ten minutes."
          remedy: "on that machine: pacectl node; df -h of its state directory"
      - alert: PaceLeasesRefused
        expr: sum by (instance, reason) (increase(pace_leases_refused_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refused to be worked: {{ $labels.reason }}"
          description: "A leader sent work under a lease that this machine does not take."
          remedy: "on that machine: journalctl -u pace-node | grep 'its lease'"
  - name: pace-node-provisioning
    rules:
      - alert: PaceProvisioningPaused
        expr: pace_condition{id="provisioning-paused"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "nobody is provisioned: the queue of {{ $labels.instance }} is paused"
          description: "An operator paused it, or the leader has neither a usable helper nor a default."
          remedy: "pacectl rollout says why; pacectl rollout resume, or --provision-helper on the voters"
      - alert: PaceProvisioningHelperMissing
        expr: pace_condition{id="provisioning-helper-missing"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not provision if it led"
          description: "This voter has no usable helper and no default."
          remedy: "give it the helper that the others have"
      - alert: PaceProvisioningFailing
        expr: pace_condition{id="provisioning-failing"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "machines of the fleet fail to be provisioned"
          description: "At least one is parked, or has failed three times in a row."
          remedy: "pacectl rollout; pacectl show MACHINE; pacectl apply MACHINE"
      - alert: PaceHelperErrors
        expr: sum by (instance, reason) (increase(pace_provision_helper_errors_total{reason!="cancelled"}[15m])) > 2
        labels: {severity: warning}
        annotations:
          summary: "the helper of {{ $labels.instance }} fails: {{ $labels.reason }}"
          description: "{{ $value | humanize }} runs in a quarter of an hour gave no answer."
          remedy: "pacectl apply MACHINE --dry-run"
      - alert: PaceHelperSlow
        expr: histogram_quantile(0.9, sum by (instance, le) (rate(pace_provision_helper_seconds_bucket[15m]))) > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "the helper of {{ $labels.instance }} is slow"
          description: "One run in ten takes {{ $value | humanizeDuration }}; at --provision-helper-timeout (10s) it is ended."
          remedy: "look at what the helper waits for; --provision-workers sets how many run at once"
      - alert: PaceProvisioningBehind
        expr: pace_provision_oldest_entry_seconds > 90
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "machines wait longer than the queue of {{ $labels.instance }} works them"
          description: "The oldest has waited {{ $value | humanizeDuration }}; after two intervals it is refused and seen anew."
          remedy: "more --provision-workers, or a faster helper: pacectl rollout shows the stage that machines are at"
      - alert: PaceProvisioningQueueFull
        expr: increase(pace_provision_refused_total{reason="full"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "the queue of {{ $labels.instance }} is full"
          description: "Machines find no room. They are tried first when there is some."
          remedy: "a larger --provision-queue on every voter"
      - alert: PaceUnconfirmed
        expr: increase(pace_provision_unconfirmed_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "machines take a configuration and do not come back with it"
          description: "{{ $value | humanize }} did not say within a minute that they run what they were given. They are tried again."
          remedy: "pacectl rollout; on such a machine: journalctl -u pace-node"
