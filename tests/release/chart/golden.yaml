apiVersion: v1
kind: ConfigMap
metadata:
  name: relay
  namespace: outbox
  labels:
    app.kubernetes.io/instance: relay
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: relay
    app.kubernetes.io/version: 1.23.0
    helm.sh/chart: relay-1.23.0
data:
  relay.yaml: "database:\n  dsn:\n    file: /run/relay/secrets/relay-database/dsn\ndestinations:\n  billing:\n    secrets:\n\
    \    - file: /run/relay/secrets/relay-billing/new\n    topics:\n    - order.*\n    url: https://billing.example/hooks\n\
    replica:\n  termination_grace_s: 40\n"
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: relay-setup
  namespace: outbox
  labels:
    app.kubernetes.io/instance: relay
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: relay
    app.kubernetes.io/version: 1.23.0
    helm.sh/chart: relay-1.23.0
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
    helm.sh/hook-weight: '-5'
data:
  relay.yaml: "database:\n  dsn:\n    file: /run/relay/secrets/relay-database/dsn\ndestinations:\n  billing:\n    secrets:\n\
    \    - file: /run/relay/secrets/relay-billing/new\n    topics:\n    - order.*\n    url: https://billing.example/hooks\n\
    replica:\n  termination_grace_s: 40\n"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: relay
  namespace: outbox
  labels:
    app.kubernetes.io/instance: relay
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: relay
    app.kubernetes.io/version: 1.23.0
    helm.sh/chart: relay-1.23.0
  annotations:
    outbox-relay/replica-count: '2'
spec:
  replicas: 2
  revisionHistoryLimit: 3
  minReadySeconds: 0
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
    type: RollingUpdate
  selector:
    matchLabels:
      app.kubernetes.io/name: relay
      app.kubernetes.io/instance: relay
      app.kubernetes.io/component: replica
  template:
    metadata:
      labels:
        app.kubernetes.io/component: replica
        app.kubernetes.io/instance: relay
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: relay
        app.kubernetes.io/version: 1.23.0
      annotations:
        checksum/config: 9703c02604efcb3e73f30f6f3fdb64a3f1022270b5d86e124de0acb1bde16539
    spec:
      serviceAccountName: relay
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      volumes:
      - name: config
        configMap:
          name: relay
      - name: files
        projected:
          defaultMode: 288
          sources:
          - secret:
              items:
              - key: new
                path: secrets/relay-billing/new
              name: relay-billing
          - secret:
              items:
              - key: dsn
                path: secrets/relay-database/dsn
              name: relay-database
      terminationGracePeriodSeconds: 40
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: replica
            app.kubernetes.io/instance: relay
            app.kubernetes.io/name: relay
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: replica
            app.kubernetes.io/instance: relay
            app.kubernetes.io/name: relay
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      containers:
      - name: relay
        image: outbox-relay:1.23.0
        imagePullPolicy: IfNotPresent
        args:
        - run
        env:
        - name: RELAY_CONFIG
          value: /etc/relay/relay.yaml
        - name: RELAY_WEB_HOST
          value: 0.0.0.0
        - name: RELAY_WEB_PORT
          value: '8080'
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        resources:
          limits:
            cpu: '1'
            memory: 512Mi
          requests:
            cpu: 100m
            memory: 192Mi
        volumeMounts:
        - name: config
          mountPath: /etc/relay
          readOnly: true
        - name: files
          mountPath: /run/relay
          readOnly: true
        ports:
        - name: web
          containerPort: 8080
        livenessProbe:
          httpGet:
            path: /livez
            port: web
          failureThreshold: 6
          periodSeconds: 10
          timeoutSeconds: 3
        readinessProbe:
          httpGet:
            path: /readyz
            port: web
          failureThreshold: 3
          periodSeconds: 5
          timeoutSeconds: 3
        startupProbe:
          httpGet:
            path: /startupz
            port: web
          failureThreshold: 30
          periodSeconds: 2
          timeoutSeconds: 2
---
apiVersion: batch/v1
kind: Job
metadata:
  name: relay-served
  namespace: outbox
  labels:
    app.kubernetes.io/instance: relay
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: relay
    app.kubernetes.io/version: 1.23.0
    helm.sh/chart: relay-1.23.0
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
    helm.sh/hook-weight: '0'
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels:
        app.kubernetes.io/component: setup
        app.kubernetes.io/instance: relay
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: relay
        app.kubernetes.io/version: 1.23.0
    spec:
      restartPolicy: Never
      serviceAccountName: relay
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      volumes:
      - name: config
        configMap:
          name: relay
      - name: files
        projected:
          defaultMode: 288
          sources:
          - secret:
              items:
              - key: dsn
                path: secrets/relay-database/dsn
              name: relay-database
      containers:
      - name: served
        image: outbox-relay:1.23.0
        imagePullPolicy: IfNotPresent
        args:
        - check-served
        - --wait
        - 60s
        - --run-with
        - kubectl --namespace outbox exec deploy/relay -- relay
        env:
        - name: RELAY_CONFIG
          value: /etc/relay/relay.yaml
        - name: RELAY_WEB_HOST
          value: 0.0.0.0
        - name: RELAY_WEB_PORT
          value: '8080'
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        resources:
          limits:
            cpu: '1'
            memory: 512Mi
          requests:
            cpu: 100m
            memory: 192Mi
        volumeMounts:
        - name: config
          mountPath: /etc/relay
          readOnly: true
        - name: files
          mountPath: /run/relay
          readOnly: true
---
apiVersion: batch/v1
kind: Job
metadata:
  name: relay-setup
  namespace: outbox
  labels:
    app.kubernetes.io/instance: relay
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: relay
    app.kubernetes.io/version: 1.23.0
    helm.sh/chart: relay-1.23.0
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
    helm.sh/hook-weight: '0'
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 600
  template:
    metadata:
      labels:
        app.kubernetes.io/component: setup
        app.kubernetes.io/instance: relay
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: relay
        app.kubernetes.io/version: 1.23.0
    spec:
      restartPolicy: Never
      serviceAccountName: relay-setup
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      volumes:
      - name: config
        configMap:
          name: relay-setup
      - name: files
        projected:
          defaultMode: 288
          sources:
          - secret:
              items:
              - key: dsn
                path: secrets/relay-database/dsn
              name: relay-database
      containers:
      - name: migrate
        image: outbox-relay:1.23.0
        imagePullPolicy: IfNotPresent
        args:
        - migrate
        env:
        - name: RELAY_CONFIG
          value: /etc/relay/relay.yaml
        - name: RELAY_WEB_HOST
          value: 0.0.0.0
        - name: RELAY_WEB_PORT
          value: '8080'
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        resources:
          limits:
            cpu: '1'
            memory: 512Mi
          requests:
            cpu: 100m
            memory: 192Mi
        volumeMounts:
        - name: config
          mountPath: /etc/relay
          readOnly: true
        - name: files
          mountPath: /run/relay
          readOnly: true
---
apiVersion: batch/v1
kind: Job
metadata:
  name: relay-sync
  namespace: outbox
  labels:
    app.kubernetes.io/instance: relay
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: relay
    app.kubernetes.io/version: 1.23.0
    helm.sh/chart: relay-1.23.0
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
    helm.sh/hook-output-log-policy: hook-succeeded,hook-failed
    helm.sh/hook-weight: '1'
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels:
        app.kubernetes.io/component: setup
        app.kubernetes.io/instance: relay
        app.kubernetes.io/managed-by: Helm
        app.kubernetes.io/name: relay
        app.kubernetes.io/version: 1.23.0
    spec:
      restartPolicy: Never
      serviceAccountName: relay-setup
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      volumes:
      - name: config
        configMap:
          name: relay-setup
      - name: files
        projected:
          defaultMode: 288
          sources:
          - secret:
              items:
              - key: new
                path: secrets/relay-billing/new
              name: relay-billing
          - secret:
              items:
              - key: dsn
                path: secrets/relay-database/dsn
              name: relay-database
      containers:
      - name: sync
        image: outbox-relay:1.23.0
        imagePullPolicy: IfNotPresent
        args:
        - sync
        env:
        - name: RELAY_CONFIG
          value: /etc/relay/relay.yaml
        - name: RELAY_WEB_HOST
          value: 0.0.0.0
        - name: RELAY_WEB_PORT
          value: '8080'
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        resources:
          limits:
            cpu: '1'
            memory: 512Mi
          requests:
            cpu: 100m
            memory: 192Mi
        volumeMounts:
        - name: config
          mountPath: /etc/relay
          readOnly: true
        - name: files
          mountPath: /run/relay
          readOnly: true
---
apiVersion: v1
kind: Pod
metadata:
  name: relay-check
  namespace: outbox
  labels:
    app.kubernetes.io/component: check
    app.kubernetes.io/instance: relay
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: relay
    app.kubernetes.io/version: 1.23.0
    helm.sh/chart: relay-1.23.0
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
    helm.sh/hook-weight: '0'
spec:
  restartPolicy: Never
  serviceAccountName: relay
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    fsGroup: 65532
    runAsGroup: 65532
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile:
      type: RuntimeDefault
  volumes:
  - name: config
    configMap:
      name: relay
  - name: files
    projected:
      defaultMode: 288
      sources:
      - secret:
          items:
          - key: new
            path: secrets/relay-billing/new
          name: relay-billing
      - secret:
          items:
          - key: dsn
            path: secrets/relay-database/dsn
          name: relay-database
  containers:
  - name: check
    image: outbox-relay:1.23.0
    imagePullPolicy: IfNotPresent
    args:
    - check
    env:
    - name: RELAY_CONFIG
      value: /etc/relay/relay.yaml
    - name: RELAY_WEB_HOST
      value: 0.0.0.0
    - name: RELAY_WEB_PORT
      value: '8080'
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop:
        - ALL
      readOnlyRootFilesystem: true
    resources:
      limits:
        cpu: '1'
        memory: 512Mi
      requests:
        cpu: 100m
        memory: 192Mi
    volumeMounts:
    - name: config
      mountPath: /etc/relay
      readOnly: true
    - name: files
      mountPath: /run/relay
      readOnly: true
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: relay
  namespace: outbox
  labels:
    app.kubernetes.io/instance: relay
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: relay
    app.kubernetes.io/version: 1.23.0
    helm.sh/chart: relay-1.23.0
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: relay
      app.kubernetes.io/instance: relay
      app.kubernetes.io/component: replica
---
apiVersion: v1
kind: Service
metadata:
  name: relay
  namespace: outbox
  labels:
    app.kubernetes.io/component: replica
    app.kubernetes.io/instance: relay
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: relay
    app.kubernetes.io/version: 1.23.0
    helm.sh/chart: relay-1.23.0
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: relay
    app.kubernetes.io/instance: relay
    app.kubernetes.io/component: replica
  ports:
  - name: web
    port: 8080
    targetPort: web
---
apiVersion: v1
kind: ServiceAccount
metadata:
  labels:
    app.kubernetes.io/instance: relay
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: relay
    app.kubernetes.io/version: 1.23.0
    helm.sh/chart: relay-1.23.0
  name: relay
  namespace: outbox
automountServiceAccountToken: false
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: relay-setup
  namespace: outbox
  labels:
    app.kubernetes.io/instance: relay
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: relay
    app.kubernetes.io/version: 1.23.0
    helm.sh/chart: relay-1.23.0
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
    helm.sh/hook-weight: '-5'
automountServiceAccountToken: false
