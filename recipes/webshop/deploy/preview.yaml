# Follows staging.yaml: a preview is smaller, and has no schedule.
processors:
  tasks:
    concurrency: 1
    sockets:
      close_day: {cron: !reset null}
