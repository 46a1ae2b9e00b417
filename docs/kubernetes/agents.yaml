# One agent on each node. It keeps the name of the node when its pod is replaced.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: flowctl-agent
  labels: &labels
    app.kubernetes.io/name: flowctl
    app.kubernetes.io/component: agent
spec:
  selector:
    matchLabels: *labels
  template:
    metadata:
      labels: *labels
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      # Lets the first process of the pod remove what a killed worker leaves behind.
      shareProcessNamespace: true
      # At least 15 seconds more than --drain-timeout, the time that running calls have to end.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: agent
          image: registry.example.org/flowctl:latest
          command: [agentd, --stop-workers, --drain-timeout, "30", --host, 0.0.0.0, --port, "8080"]
          env:
            - name: FLOWCTL_AGENT
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: FLOWCTL_SECRET_KEYS
              value: /etc/flowctl/secret.keys
            - name: FLOWCTL_SLOTS
              valueFrom: {resourceFieldRef: {resource: requests.cpu}}
            - name: FLOWCTL_STATE
              valueFrom: {secretKeyRef: {name: flowctl, key: state}}
            - name: FLOWCTL_BROKER
              valueFrom: {secretKeyRef: {name: flowctl, key: broker}}
          ports:
            - {name: health, containerPort: 8080}
          startupProbe:
            httpGet: {path: /health, port: health}
            periodSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /health, port: health}
          volumeMounts:
            - {name: keys, mountPath: /etc/flowctl, readOnly: true}
          # The functions of your processors run in this container, too.
          resources:
            requests: {cpu: "2", memory: 1Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
      volumes:
        # Decrypts secrets of functions; see "Keys for secrets" in docs/guides/secrets.md.
        - name: keys
          secret: {secretName: flowctl-keys, optional: true}
