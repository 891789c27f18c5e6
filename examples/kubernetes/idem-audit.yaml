apiVersion: batch/v1
kind: CronJob
metadata:
  name: idem-audit-enrollment       # the rule IdemAuditFails looks for idem-audit in the name
spec:
  schedule: "17 * * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 0               # a second run would find the same events
      activeDeadlineSeconds: 3000
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: audit
              image: registry.example.org/idem-relay
              command: [idem-audit]
              # Without --since, a loss stays reported for as long as the outbox has the event.
              args: [--from, service=payments, --to, service=enrollment, --topic, payments, --consumer, enrollment]
              env:
                - {name: PGSERVICEFILE, value: /etc/idem-audit/pg_service.conf}
              securityContext:
                readOnlyRootFilesystem: true
                allowPrivilegeEscalation: false
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: files, mountPath: /etc/idem-audit, readOnly: true}
          volumes:
            - name: files
              secret: {secretName: idem-audit, defaultMode: 0440}
