# A cluster of three members. Clients connect to kontiki:2379. See docs/store/deploy.md.
#
# Pods found a cluster only while the ConfigMap kontiki-founding exists. It is not in this file, so
# that pods which lose their volumes later can never found a second one.

apiVersion: v1
kind: ConfigMap
metadata:
  name: kontiki
data:
  KONTIKI_DATA_DIR: /var/lib/kontiki/data
  KONTIKI_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
  KONTIKI_LISTEN_PEER_URLS: http://0.0.0.0:2380
  KONTIKI_LISTEN_METRICS_URLS: http://0.0.0.0:2381
  KONTIKI_INITIAL_CLUSTER_STATE: existing
  KONTIKI_AUTO_COMPACTION_RETENTION: 1h
  KONTIKI_METRICS: extensive
  KONTIKI_LOG_FORMAT: json
---
apiVersion: v1
kind: Service
metadata:
  name: kontiki
spec:
  selector:
    app.kubernetes.io/name: kontiki
  ports:
    - { name: client, port: 2379 }
---
# Gives each pod its host name. A pod becomes ready only after it has reached the others.
apiVersion: v1
kind: Service
metadata:
  name: kontiki-peers
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: kontiki
  ports:
    - { name: peer, port: 2380 }
    - { name: metrics, port: 2381 }
---
# The ports have neither TLS nor users. Only the members reach the peer port, and only the pods of
# this namespace with the label kontiki-client: "true" reach the keys. Metrics hold no keys.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kontiki
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: kontiki
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: kontiki
      ports:
        - { port: 2379 }
        - { port: 2380 }
    - from:
        - podSelector:
            matchLabels:
              kontiki-client: "true"
      ports:
        - { port: 2379 }
    - from:
        - namespaceSelector: {}
      ports:
        - { port: 2381 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kontiki
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: kontiki
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kontiki
spec:
  serviceName: kontiki-peers
  # KONTIKI_INITIAL_CLUSTER names each of them.
  replicas: 3
  # The first pod cannot become ready alone.
  podManagementPolicy: Parallel
  # A rolling update would delete a pod while another one is down. Run kontiki-rollout instead.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels:
      app.kubernetes.io/name: kontiki
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kontiki
    spec:
      # Otherwise the services would appear as variables that begin with KONTIKI_.
      enableServiceLinks: false
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 2379
        runAsGroup: 2379
        fsGroup: 2379
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          # Two members on one machine would fail together. Remove this for a trial on one machine.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: kontiki
      # One member in each zone. DoNotSchedule would enforce that, but needs machines with zones.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: kontiki
      initContainers:
        - name: rejoin
          image: &image kontiki
          imagePullPolicy: IfNotPresent
          command: [kontiki-rejoin]
          envFrom: &settings
            - configMapRef: { name: kontiki }
            - configMapRef: { name: kontiki-founding, optional: true }
          env: &addresses
            - name: KONTIKI_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: DOMAIN
              value: kontiki-peers.$(NAMESPACE).svc
            - name: KONTIKI_ADVERTISE_CLIENT_URLS
              value: http://$(KONTIKI_NAME).$(DOMAIN):2379
            - name: KONTIKI_INITIAL_ADVERTISE_PEER_URLS
              value: http://$(KONTIKI_NAME).$(DOMAIN):2380
            - name: KONTIKI_INITIAL_CLUSTER
              value: kontiki-0=http://kontiki-0.$(DOMAIN):2380,kontiki-1=http://kontiki-1.$(DOMAIN):2380,kontiki-2=http://kontiki-2.$(DOMAIN):2380
            - name: KONTIKI_ENDPOINTS
              value: kontiki-0.$(DOMAIN):2379,kontiki-1.$(DOMAIN):2379,kontiki-2.$(DOMAIN):2379
          volumeMounts: &volumes
            - { name: data, mountPath: /var/lib/kontiki }
          securityContext: &restrictions
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
      containers:
        - name: kontiki
          image: *image
          imagePullPolicy: IfNotPresent
          command: [kontiki, serve]
          envFrom: *settings
          env: *addresses
          volumeMounts: *volumes
          securityContext: *restrictions
          ports:
            - { name: client, containerPort: 2379 }
            - { name: peer, containerPort: 2380 }
            - { name: metrics, containerPort: 2381 }
          resources:
            requests: { cpu: 500m, memory: 512Mi }
          # A large store may take half an hour to open.
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 2
            failureThreshold: 900
          # Does not depend on the other members: a restart brings no majority back.
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          # Twice the quota of 2 GiB, for a received snapshot, and room for the log.
          requests: { storage: 10Gi }
