apiVersion: apps/v1
kind: Deployment
metadata:
  name: idem-relay
spec:
  replicas: 2                       # one publishes, and one stands by
  selector:
    matchLabels: {app: idem-relay}
  template:
    metadata:
      labels: {app: idem-relay}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:            # so that the loss of a node leaves one relay running
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app: idem-relay}
      containers:
        - name: relay
          image: registry.example.org/idem-relay
          env:
            - {name: PGSERVICEFILE, value: /etc/idem-relay/pg_service.conf}
            - {name: IDEM_RELAY__DBNAME, value: service=shop}
            - {name: IDEM_RELAY__KAFKA_CONFIG, value: /etc/idem-relay/kafka.properties}
          resources:                # raise the memory if you raise relay_window_bytes
            requests: {cpu: 100m, memory: 128Mi}
          startupProbe:
            exec:
              command: [idem-relay, --check]
            timeoutSeconds: 65
            periodSeconds: 10
            failureThreshold: 30
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: files, mountPath: /etc/idem-relay, readOnly: true}
            - {name: token, mountPath: /run/kafka, readOnly: true}
      volumes:
        - name: files
          secret: {secretName: idem-relay, defaultMode: 0440}
        - name: token
          projected:
            defaultMode: 0440
            sources:
              - serviceAccountToken: {path: token, audience: kafka}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: idem-exporter
spec:
  replicas: 1                       # it reads the database, not the relay's pods
  selector:
    matchLabels: {app: idem-exporter}
  template:
    metadata:
      labels: {app: idem-exporter}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: exporter
          image: prometheuscommunity/postgres-exporter:v0.20.1
          args: [--extend.query-path=/etc/queries/postgres_exporter.yaml]
          env:
            - {name: DATA_SOURCE_URI, value: "db.example.org/shop?sslmode=verify-full&sslrootcert=/etc/exporter/ca.pem"}
            - {name: DATA_SOURCE_USER, value: exporter}
            - {name: DATA_SOURCE_PASS_FILE, value: /etc/exporter/password}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          ports:
            - {name: metrics, containerPort: 9187}
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: queries, mountPath: /etc/queries, readOnly: true}
            - {name: files, mountPath: /etc/exporter, readOnly: true}
      volumes:
        - name: queries
          configMap: {name: idem-exporter}
        - name: files
          secret: {secretName: idem-exporter, defaultMode: 0440}
