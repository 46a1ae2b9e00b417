# Alert rules of Prometheus for flowctl, see docs/monitoring.md.
groups:
  - name: flowctl
    rules:
      - alert: FlowctlUnreachable
        expr: absent(flowctl_scheduler_leaders)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus gets no metrics of flowctl
          description: Check `flowctl serve`, its token and the state database.
      - alert: FlowctlNoLeader
        expr: max(flowctl_scheduler_leaders) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No scheduler leads
          description: Workers continue, but no work is placed and no schedule runs. Start schedulerd.
      - alert: FlowctlBrokerDown
        expr: min(flowctl_broker_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The broker of flowctl does not answer
      - alert: FlowctlAgentDown
        expr: max by (agent) (flowctl_agent_up) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Agent {{ $labels.agent }} sends no heartbeats
          description: After 30 seconds its work moves to other agents. Check its host.
      - alert: FlowctlCallsFail
        expr: |
          sum by (network, processor, task) (rate(flowctl_task_calls_total{outcome="failed"}[5m]))
            / sum by (network, processor, task) (rate(flowctl_task_calls_total[5m])) > 0.05
            and on (network, processor, task) flowctl_task_calls_total{outcome="finished"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the calls of {{ $labels.network }}/{{ $labels.processor }}.{{ $labels.task }} fail"
          description: "flowctl errors -n {{ $labels.network }}"
      - alert: FlowctlDeadLetters
        expr: sum by (network, processor, task) (flowctl_task_dead_letters) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Dead letters of {{ $labels.network }}/{{ $labels.processor }}.{{ $labels.task }}: {{ $value }}"
          description: "flowctl errors -n {{ $labels.network }}"
      - alert: FlowctlConcurrencyMissing
        expr: |
          max by (network, processor) (flowctl_processor_concurrency)
            < max by (network, processor) (flowctl_processor_desired_concurrency)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.network }}/{{ $labels.processor }} runs with less than its desired concurrency"
          description: "flowctl why {{ $labels.network }}/{{ $labels.processor }}"
      - alert: FlowctlQueueGrows
        expr: |
          sum by (network, processor, task) (flowctl_task_messages) > 1000
            and sum by (network, processor, task) (deriv(flowctl_task_messages[30m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} messages wait for {{ $labels.network }}/{{ $labels.processor }}.{{ $labels.task }}, and their number grows"
          description: "flowctl why {{ $labels.network }}/{{ $labels.processor }}"
      - alert: FlowctlCriticalAlert
        expr: max by (rule, kind, network, object) (flowctl_alert_active{severity="critical"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "flowctl raised the alert {{ $labels.rule }} for {{ $labels.kind }} {{ $labels.object }}"
          description: flowctl alerts
