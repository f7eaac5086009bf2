apiVersion: v1
kind: ConfigMap
metadata:
  name: relay
  namespace: outbox
  labels:
    app.kubernetes.io/instance: relay
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: relay
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: relay-1.0.0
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
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: relay-1.0.0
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
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: relay-1.0.0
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
        app.kubernetes.io/version: 1.0.0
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
        image: outbox-relay:1.0.0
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
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: relay-1.0.0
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
        app.kubernetes.io/version: 1.0.0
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
      - name: served
        image: outbox-relay:1.0.0
        imagePullPolicy: IfNotPresent
        command:
        - python
        args:
        - -c
        - "\"\"\"Names each registered destination that the release does not serve: a hook after install, upgrade and rollback.\n\
          \nA finding does not fail the hook. Replicas may only be slow to start, and Helm leaves a release whose rollback\
          \ hook has\nfailed in `pending-rollback`, where it refuses every upgrade.\n\"\"\"\n\nimport sys\nimport time\n\n\
          import psycopg\n\nfrom relay.config import load\n\n[namespace, deployment, wait_s] = sys.argv[1:]\nKUBECTL = f\"\
          kubectl --namespace {namespace}\"\nSERVED = \"\"\"\nSELECT d.name,\n       EXISTS (SELECT FROM outbox.replica r\
          \ WHERE r.seen_at > now() - interval '15 s' AND d.name = ANY (r.destinations))\n  FROM outbox.destination d\n WHERE\
          \ d.retired_at IS NULL\n ORDER BY d.name\n\"\"\"\n\nsettings = load()\ndeadline = time.monotonic() + int(wait_s)\n\
          try:\n    # The image of the first release has no `current_dsn`.\n    dsn = getattr(settings.database, \"current_dsn\"\
          , settings.database.dsn.text)()\n    with psycopg.connect(dsn, autocommit=True, prepare_threshold=None, connect_timeout=10)\
          \ as database:\n        while True:\n            served = dict(database.execute(SERVED).fetchall())\n          \
          \  awaited = [name for name in served if name in settings.destinations and not served[name]]\n            if not\
          \ awaited or time.monotonic() >= deadline:\n                break\n            time.sleep(0.5)\nexcept psycopg.Error\
          \ as error:\n    command = f\"{KUBECTL} exec deploy/{deployment} -- relay check\"\n    sys.stdout.write(f\"WARNING:\
          \ the destinations could not be checked ({type(error).__name__}). Run: {command}\\n\")\n    sys.exit()\n\nlines\
          \ = [\n    f\"WARNING: {name} is registered, but no running replica has it yet, so its jobs wait. \"\n    f\"To\
          \ see why: {KUBECTL} describe deploy/{deployment}; {KUBECTL} get pods\"\n    for name in awaited\n]\n# A replica\
          \ that has one of these may be an old one that is about to stop, so it does not count.\nlines += [\n    f\"WARNING:\
          \ {name} is registered, but this revision does not have it. Unless another release serves it, its jobs \"\n    f\"\
          wait. Add it to `destinations`, or stop routing to it when the rollout has ended: \"\n    f\"{KUBECTL} exec deploy/{deployment}\
          \ -- relay sync --retire {name}\"\n    for name in served\n    if name not in settings.destinations\n]\nsys.stdout.write(\"\
          \\n\".join(lines or [\"every registered destination is served\"]) + \"\\n\")\n"
        - outbox
        - relay
        - '60'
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
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: relay-1.0.0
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
        app.kubernetes.io/version: 1.0.0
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
      - name: migrate
        image: outbox-relay:1.0.0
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
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: relay-1.0.0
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
        app.kubernetes.io/version: 1.0.0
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
        image: outbox-relay:1.0.0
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
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: relay-1.0.0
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
    image: outbox-relay:1.0.0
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
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: relay-1.0.0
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
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: relay-1.0.0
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
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: relay-1.0.0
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
    app.kubernetes.io/version: 1.0.0
    helm.sh/chart: relay-1.0.0
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
    helm.sh/hook-weight: '-5'
automountServiceAccountToken: false
