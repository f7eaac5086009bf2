apiVersion: v1
kind: ConfigMap
metadata:
  name: relay
  namespace: outbox
  labels:
    app.kubernetes.io/instance: relay
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: relay
    app.kubernetes.io/version: 1.20.0
    helm.sh/chart: relay-1.20.0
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
    app.kubernetes.io/version: 1.20.0
    helm.sh/chart: relay-1.20.0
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
    app.kubernetes.io/version: 1.20.0
    helm.sh/chart: relay-1.20.0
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
        app.kubernetes.io/version: 1.20.0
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
        image: outbox-relay:1.20.0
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
    app.kubernetes.io/version: 1.20.0
    helm.sh/chart: relay-1.20.0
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
        app.kubernetes.io/version: 1.20.0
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
        image: outbox-relay:1.20.0
        imagePullPolicy: IfNotPresent
        command:
        - python
        args:
        - -c
        - "\"\"\"Names each registered destination that the release does not serve: a hook after install, upgrade and rollback.\n\
          \nA finding does not fail the hook. Replicas may only be slow to start, and Helm leaves a release whose rollback\
          \ hook has\nfailed in `pending-rollback`, where it refuses every upgrade.\n\"\"\"\n\nimport asyncio\nimport sys\n\
          import threading\nimport time\nfrom collections import defaultdict\n\nimport psycopg\n\nfrom relay.config import\
          \ load\n\n[namespace, deployment, wait_s] = sys.argv[1:]\nKUBECTL = f\"kubectl --namespace {namespace}\"\nSERVED\
          \ = \"\"\"\nSELECT d.name,\n       EXISTS (SELECT\n                 FROM outbox.replica r\n                WHERE\
          \ r.seen_at BETWEEN now() - interval '15 s' AND statement_timestamp() + interval '15 s'\n                  AND d.name\
          \ = ANY (r.destinations))\n  FROM outbox.destination d\n WHERE d.retired_at IS NULL\n ORDER BY d.name\n\"\"\"\n\
          # A database that sleeps has no row in outbox.replica.\nVISITED = \"\"\"\nSELECT unnest(v.destinations) FROM outbox.visit\
          \ v WHERE abs(extract(epoch FROM now() - v.seen_at)) < 2 * v.every_s + 30\n\"\"\"\nAT_ONCE = 8\n# How long after\
          \ the wait the databases may take to answer.\nMARGIN_S = 30\nNAMED = 10\n\n\ndef look(section):\n    \"\"\"Returns\
          \ for each registered destination whether a replica has it, or the name of the error.\"\"\"\n    try:\n        #\
          \ The image of the first release has no `current_dsn`.\n        dsn = getattr(section, \"current_dsn\", section.dsn.text)()\n\
          \        with connect(dsn, autocommit=True, prepare_threshold=None, connect_timeout=10) as database:\n         \
          \   while True:\n                served = dict(database.execute(SERVED).fetchall())\n                # An image\
          \ before 1.2.0 has no `sleeps`.\n                if getattr(section, \"sleeps\", False):\n                    served\
          \ |= {name: True for (name,) in database.execute(VISITED) if name in served}\n                if all(served.get(name,\
          \ True) for name in settings.destinations) or time.monotonic() >= deadline:\n                    return served\n\
          \                time.sleep(0.5)\n    except psycopg.Error as error:\n        return type(error).__name__\n\n\n\
          def work():\n    \"\"\"Takes the next database until none is left.\"\"\"\n    for name, section in unseen:\n   \
          \     found[name] = look(section)\n\n\ndef warnings(served):\n    \"\"\"Yields each finding in one database, with\
          \ `{}` where the names of the databases belong.\"\"\"\n    relay = f\"{KUBECTL} exec deploy/{deployment} -- relay\"\
          \n    if isinstance(served, str):\n        yield f\"the destinations could not be checked{{}} ({served}). Run: {relay}\
          \ check\"\n        return\n    for name, has_replica in served.items():\n        # A replica that has such a destination\
          \ may be an old one that is about to stop, so it does not count.\n        if name not in settings.destinations:\n\
          \            yield (\n                f\"{name} is registered{{}}, but not configured in this revision. Unless another\
          \ release serves it, its \"\n                \"jobs will not be delivered. Add it to `destinations`, or retire it\
          \ after the rollout: \"\n                f\"{relay} sync --retire {name}\"\n            )\n        elif not has_replica:\n\
          \            yield (\n                f\"{name} is registered{{}}, but no running replica serves it yet, so its\
          \ jobs are waiting. \"\n                f\"To see why: {KUBECTL} describe deploy/{deployment}; {KUBECTL} get pods\"\
          \n            )\n\n\ndef place(names):\n    \"\"\"Returns the words that name these databases; none for a single\
          \ database, whose name is empty.\"\"\"\n    more = f\" and {len(names) - NAMED} more\" if len(names) > NAMED else\
          \ \"\"\n    return f\" in {', '.join(names[:NAMED])}{more}\" if any(names) else \"\"\n\n\nsettings = load()\nconnect\
          \ = psycopg.connect\n# The image of a release before 1.2.0 has neither this key nor that module.\nif getattr(settings.database,\
          \ \"identity\", None):\n    from relay.database.connection.identity import connect_blocking as connect\ndeadline\
          \ = time.monotonic() + int(wait_s)\nmembers, faults = {\"\": settings.database}, []\n# The image of a release before\
          \ 1.1.0 has neither this section nor that module.\nif hasattr(settings, \"databases\") and settings.databases.is_present:\n\
          \    try:\n        from relay.databases.directory import Directory\n    except ModuleNotFoundError:  # an image\
          \ before 1.8.0\n        from relay.operator.databases import Directory\n\n    directory = Directory(lambda: settings)\n\
          \    asyncio.run(directory.refresh())\n    members, faults = directory.members, directory.faults\n\nfound, unseen\
          \ = dict.fromkeys(members, \"timed out\"), iter(members.items())\n# The process ends without a thread that a silent\
          \ database holds.\nthreads = [threading.Thread(target=work, daemon=True) for _ in range(AT_ONCE)]\nfor thread in\
          \ threads:\n    thread.start()\nfor thread in threads:\n    thread.join(deadline + MARGIN_S - time.monotonic())\n\
          \nfindings = defaultdict(list)\nfor name, served in found.items():\n    for warning in warnings(served):\n     \
          \   findings[warning].append(name)\nlines = [*faults[:NAMED], *(warning.format(place(names)) for warning, names\
          \ in findings.items())]\nsys.stdout.write(\"\\n\".join([f\"WARNING: {each}\" for each in lines] or [\"every registered\
          \ destination is served\"]) + \"\\n\")\n"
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
    app.kubernetes.io/version: 1.20.0
    helm.sh/chart: relay-1.20.0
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
        app.kubernetes.io/version: 1.20.0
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
        image: outbox-relay:1.20.0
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
    app.kubernetes.io/version: 1.20.0
    helm.sh/chart: relay-1.20.0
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
        app.kubernetes.io/version: 1.20.0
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
        image: outbox-relay:1.20.0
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
    app.kubernetes.io/version: 1.20.0
    helm.sh/chart: relay-1.20.0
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
    image: outbox-relay:1.20.0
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
    app.kubernetes.io/version: 1.20.0
    helm.sh/chart: relay-1.20.0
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
    app.kubernetes.io/version: 1.20.0
    helm.sh/chart: relay-1.20.0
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
    app.kubernetes.io/version: 1.20.0
    helm.sh/chart: relay-1.20.0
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
    app.kubernetes.io/version: 1.20.0
    helm.sh/chart: relay-1.20.0
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
    helm.sh/hook-weight: '-5'
automountServiceAccountToken: false
