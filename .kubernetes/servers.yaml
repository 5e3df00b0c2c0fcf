# Three lictor servers that register this cluster's Services. See src/manual/kubernetes.md.
apiVersion: v1
kind: Service
metadata: {name: servers, namespace: lictor}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: lictor}
---
apiVersion: v1
kind: Service
metadata: {name: lictor, namespace: lictor}
spec:
  selector: {app: lictor}
  ports:
  - {name: dns, port: 53, targetPort: 8600, protocol: UDP}
  - {name: dns-tcp, port: 53, targetPort: 8600}
  - {name: http, port: 8500}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: lictor, namespace: lictor}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: lictor}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: lictor, namespace: lictor}
spec:
  serviceName: servers
  replicas: 3
  minReadySeconds: 10
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: lictor}}
  template:
    metadata: {labels: {app: lictor}}
    spec:
      serviceAccountName: lictor
      enableServiceLinks: false
      # Another policy would make the agent's keys readable for the group at each start.
      securityContext:
        fsGroupChangePolicy: OnRootMismatch
        fsGroup: 1000
        runAsUser: 100
        runAsGroup: 1000
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      volumes: [{name: config, emptyDir: {medium: Memory}}]
      topologySpreadConstraints:
      - topologyKey: kubernetes.io/hostname
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
        labelSelector: {matchLabels: {app: lictor}}
      containers:
      - name: lictor
        image: lictor
        imagePullPolicy: IfNotPresent
        env:
        - {name: USE_JOIN_TOKENS, value: "false"}
        - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: LICTOR_JOIN_TOKEN, valueFrom: {secretKeyRef: {name: join, key: token, optional: true}}}
        - {name: ACL_TOKEN, valueFrom: {secretKeyRef: {name: acl, key: token, optional: true}}}
        command:
        - sh
        - -c
        - |
          # Once the Secret exists, no pod creates a cluster, even with an empty volume.
          case $USE_JOIN_TOKENS/$LICTOR_JOIN_TOKEN/$POD in
            false/*) set -- -bootstrap-expect 3 ;;
            */?*/*) ;;
            */lictor-0) set -- -init ;;
            *) echo 'The Secret "join" does not exist yet.' && exit 1 ;;
          esac
          echo "kubernetes \"cluster\" { acl_token = \"$ACL_TOKEN\" }" >/config/cluster.hcl
          exec lictor agent -server -data-dir /data -bind "$POD_IP" -client 0.0.0.0 -retry-join servers.lictor.svc \
            -config-dir /config "$@"
        # This also succeeds without a leader, because such a server still answers DNS queries.
        readinessProbe: {httpGet: {path: /v1/status/leader, port: 8500}, periodSeconds: 2, timeoutSeconds: 3}
        lifecycle: {preStop: {exec: {command: [sleep, "2"]}}}
        resources: {requests: {cpu: 500m, memory: 256Mi}}
        securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
        volumeMounts: [{name: data, mountPath: /data}, {name: config, mountPath: /config}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}
