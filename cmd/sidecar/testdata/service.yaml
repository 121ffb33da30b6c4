# A flow calls a step as http://pictures.default.svc.cluster.local/resize, or by "ref" with "uri: /resize".
# --pod-uid is the Service's namespace and name. Make the empty ConfigMap sidestep-trust yourself. The volume "claims" must hold the
# input and the answer of every large event in progress; for a size other than 1 GiB, set --claim-bytes.
apiVersion: serving.knative.dev/v1
kind: Service
metadata:
  name: pictures
  annotations: {sidestep.dev/steps: "resize=9101,caption=9102"}
spec:
  template:
    spec:
      timeoutSeconds: 300               # of the whole chain
      containers:
        - name: sidestep
          image: registry.example/sidestep/sidecar
          args: [--listen=:9300, --step=resize=9101, --step=caption=9102, --pod-uid=default/pictures, --namespace=default,
                 --trust-keys=/sidestep/trust/keys.pem, --await-keys, --claims=/sidestep/claims]
          ports: [{containerPort: 9300}]
          readinessProbe: {httpGet: {path: /.sidestep/readyz, port: 9300}}   # it and the steps
          volumeMounts: [{name: trust, mountPath: /sidestep/trust}, {name: claims, mountPath: /sidestep/claims}]
        - name: resize
          image: registry.example/resize
          volumeMounts: [{name: claims, mountPath: /sidestep/claims}]
        - name: caption
          image: registry.example/caption
          volumeMounts: [{name: claims, mountPath: /sidestep/claims}]
      volumes:
        - {name: trust, configMap: {name: sidestep-trust, optional: true}}
        - {name: claims, emptyDir: {medium: Memory, sizeLimit: 1Gi}}         # for large events
